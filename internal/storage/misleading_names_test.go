package storage_test

import (
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file tests names that look like splits or data, but are not.

func TestTrainingKeywordAloneSuggestsNoHeldOutData(t *testing.T) {
	const chapters, trips = "chapter1.csv chapter2.csv training_day.csv", "mode=bus/0.csv mode=train/0.csv"
	checkHeldOutCases(t, []heldOutCase{
		{files: chapters, rows: "0 1 2"},
		{files: chapters, path: "*.csv", rows: "0 1 2"},
		{files: chapters, split: "train", err: "only 1 of the 3 files", rows: "2"},
		{files: chapters, split: "*", rows: "0 1 2"},
		{files: trips, rows: "0 1"},
		{files: trips, split: "train", err: "only 1 of the 2 files", rows: "1"},
		{files: "news_train.csv labels.csv", split: "train", rows: "0"},
		{files: "news_train.csv final_holdout.csv", split: "train", rows: "0"},
		{files: "news_train.csv final_holdout.csv", err: "final_holdout.csv", rows: "0"},
	})
}

func TestKeywordInsideClassName(t *testing.T) {
	const domains = "trainA/0.png trainB/0.png testA/0.png testB/0.png"
	checkHeldOutCases(t, []heldOutCase{
		{files: "tester/0.png trainer/0.png", split: "train", rows: "0:tester0 1:trainer1"},
		{files: "tester/0.png trainer/0.png", rows: "0:tester0 1:trainer1"},
		{files: "testimgs/0.png trainimgs/0.png", err: "has the splits"},
		{files: "pretrain/a/0.png pretrain/b/0.png pretest/x/0.png pretest/y/0.png", path: "pretest", rows: "2:x0 3:y1"},
		{files: domains, split: "test", rows: "2:testA0 3:testB1"},
		{files: "train_A/0.png train_B/0.png test_A/0.png test_B/0.png", split: "test", rows: "2:test_A0 3:test_B1"},
	})
	related := inDirectory(t, photos("pretrain/a", "pretrain/b", "pretest/b", "pretest/y"))
	checkClasses(t, related+"/pretest", storage.Options{}, classResult{4, "b=1 y=2", true})
	dir := inDirectory(t, tree{"pretrain.zip": zipOfTree(t, photos("a", "b")), "pretest.zip": zipOfTree(t, photos("x", "y"))})
	checkClasses(t, dir+"/pretest.zip", storage.Options{}, classResult{4, "x=0 y=1", false})
}

func TestListOfASplitIsNotTheData(t *testing.T) {
	withLists := func(list string) tree {
		return photos("images/pie", "images/soup").with("meta/train.json", list, "meta/test.json", strings.ReplaceAll(list, "0", "1"))
	}
	classError(t, inDirectory(t, withLists(`{"pie":["pie/0"],"soup":["soup/0"]}`)), storage.Options{Split: "train"}, "metadata.csv")
	food := withLists(`{"id":"pie/0"}` + "\n" + `{"id":"soup/0"}` + "\n")
	for _, split := range []string{"", "train"} {
		message := classError(t, inDirectory(t, food), storage.Options{Split: split}, "metadata.csv")
		images := writeFiles(t, quoted(t, `open '(.*?)' after`, message), tree{"metadata.csv": "file_name,n\npie/0.jpg,0\nsoup/0.jpg,1\n"})
		checkClasses(t, images, storage.Options{Split: split}, classResult{rows: 2})
	}
	described := photos("images/pie", "images/soup").with("meta/train.csv", "path,n\npie/0.jpg,0\n", "meta/test.csv", "path,n\npie/1.jpg,0\n")
	checkClasses(t, inDirectory(t, described), storage.Options{Split: "train"}, classResult{rows: 1})
}

func TestSampleSubmissionIsNotTheData(t *testing.T) {
	const table = "id,n\n1,0\n"
	archives := tree{"train.zip": zipOfTree(t, photos("cat", "dog")), "test1.zip": zipOfTree(t, photos("test1"))}
	competition := inDirectory(t, archives.with("sampleSubmission.csv", table))
	checkClasses(t, competition, storage.Options{Split: "train"}, classResult{4, "cat=0 dog=1", true})
	checkClasses(t, competition, storage.Options{Split: "test"}, classResult{2, "", true})
	message := classError(t, competition, storage.Options{}, "has the splits")
	checkClasses(t, quoted(t, `such as '(.*?)'`, message), storage.Options{}, classResult{4, "cat=0 dog=1", false})
	checkClasses(t, inDirectory(t, photos("cat", "dog").with("sample_submission.csv", table)), storage.Options{}, classResult{4, "cat=0 dog=1", false})
	classError(t, inDirectory(t, tree{"train.7z": "7z\x00", "sample_submission.csv": table}), storage.Options{}, "sample submission")
	checkClasses(t, inDirectory(t, tree{"train.zip": archives["train.zip"], "train.csv": table}), storage.Options{}, classResult{rows: 1})
	checkClasses(t, inDirectory(t, tree{"sample_submission.csv": table, "notes.pdf": "%PDF"}), storage.Options{}, classResult{rows: 1})
}

func TestAdviceSaysWhatEveryFileDoes(t *testing.T) {
	dir := inDirectory(t, photos("expired", "forged", "valid"))
	classError(t, dir, storage.Options{}, `"*", which reads "valid" as a class`)
	checkClasses(t, dir, storage.Options{Split: "*"}, classResult{6, "expired=0 forged=1 valid=2", false})

	training := zipOfTree(t, photos("ant", "bee", "cat"))
	dir = inDirectory(t, tree{"train.zip": training[:len(training)/2], "test.zip": zipOfTree(t, photos("bee", "cat"))})
	classError(t, dir+"/test.zip", storage.Options{}, `"*", which may give the classes other labels`)
	writeFiles(t, dir, tree{"train.zip": training})
	checkClasses(t, dir+"/test.zip", storage.Options{}, classResult{4, "bee=1 cat=2", true})
}

func TestAdviceCanBeFollowedInOrder(t *testing.T) {
	symbols := photos("_", "a")
	classError(t, inDirectory(t, symbols), storage.Options{}, "a name that begins with a letter")
	checkClasses(t, inDirectory(t, symbols.renamed(strings.NewReplacer("_", "low").Replace)), storage.Options{}, classResult{4, "a=0 low=1", false})

	leaves := photos("leaves/rust", "leaves/scab")
	for name, content := range photos("leaves/rust", "leaves/scab") {
		leaves["upload/"+name] = content
	}
	message := classError(t, inDirectory(t, leaves), storage.Options{}, "to read only the originals, remove")
	checkClasses(t, quoted(t, `only the copies, open '(.*?)'`, message), storage.Options{}, classResult{4, "rust=0 scab=1", false})

	speech := storeTar(t, packTar(t, "BOOKS.txt 19/19-198-0.flac 19/19-198-1.flac 19/19-198.trans.txt"))[0]
	checkReadersRefuse(t, speech, 4, "unpack it and open the directory; otherwise.*first dot")
}

func TestListOfHeldOutSamplesInTarIsRefused(t *testing.T) {
	archive := storeTar(t, packTar(t, "no/0.wav yes/1.wav testing_list.txt validation_list.txt"))[0]
	checkReadersRefuse(t, archive, 4, "testing_list.txt.*unpack the archive.*metadata.csv.*not held-out data")
	unpacked := tree{"no/0.wav": "a", "yes/1.wav": "b", "testing_list.txt": "yes/1.wav\n", "metadata.csv": "file_name,n\nno/0.wav,0\n"}
	checkClasses(t, inDirectory(t, unpacked), storage.Options{}, classResult{rows: 1})
	for _, members := range []string{"a.txt test_list.txt", "a.wav a.txt test_list.wav test_list.txt"} {
		if got := readTextColumn(t, storeTar(t, packTar(t, members))[0], "__key__", storage.Options{}); got != "a test_list" {
			t.Errorf("%s: got the samples %q", members, got)
		}
	}
}

// zipOfTree returns the content of a zip archive of files.
func zipOfTree(t *testing.T, files tree) string {
	content, err := os.ReadFile(writeZip(t, files))
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}
