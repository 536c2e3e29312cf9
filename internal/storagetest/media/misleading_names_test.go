package media_test

import (
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// This file tests names that look like splits or data, but are not.

func TestTrainingKeywordAloneSuggestsNoHeldOutData(t *testing.T) {
	const chapters, trips = "chapter1.csv chapter2.csv training_day.csv", "mode=bus/0.csv mode=train/0.csv"
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: chapters, Rows: "0 1 2"},
		{Files: chapters, Path: "*.csv", Rows: "0 1 2"},
		{Files: chapters, Split: "train", Err: "only 1 of the 3 files", Rows: "2"},
		{Files: chapters, Split: "*", Rows: "0 1 2"},
		{Files: trips, Rows: "0 1"},
		{Files: trips, Split: "train", Err: "only 1 of the 2 files", Rows: "1"},
		{Files: "news_train.csv labels.csv", Split: "train", Rows: "0"},
		{Files: "news_train.csv final_holdout.csv", Split: "train", Rows: "0"},
		{Files: "news_train.csv final_holdout.csv", Err: "final_holdout.csv", Rows: "0"},
	})
}

func TestKeywordInsideClassName(t *testing.T) {
	const domains = "trainA/0.png trainB/0.png testA/0.png testB/0.png"
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: "tester/0.png trainer/0.png", Split: "train", Rows: "0:tester0 1:trainer1"},
		{Files: "tester/0.png trainer/0.png", Rows: "0:tester0 1:trainer1"},
		{Files: "testimgs/0.png trainimgs/0.png", Err: "has the splits"},
		{Files: "pretrain/a/0.png pretrain/b/0.png pretest/x/0.png pretest/y/0.png", Path: "pretest", Rows: "2:x0 3:y1"},
		{Files: domains, Split: "test", Rows: "2:testA0 3:testB1"},
		{Files: "train_A/0.png train_B/0.png test_A/0.png test_B/0.png", Split: "test", Rows: "2:test_A0 3:test_B1"},
	})
	related := storagetest.InDirectory(t, storagetest.Photos("pretrain/a", "pretrain/b", "pretest/b", "pretest/y"))
	checkClasses(t, related+"/pretest", storage.Options{}, classResult{4, "b=1 y=2", true})
	dir := storagetest.InDirectory(t, storagetest.Tree{"pretrain.zip": zipOfTree(t, storagetest.Photos("a", "b")), "pretest.zip": zipOfTree(t, storagetest.Photos("x", "y"))})
	checkClasses(t, dir+"/pretest.zip", storage.Options{}, classResult{4, "x=0 y=1", false})
}

func TestListOfASplitIsNotTheData(t *testing.T) {
	withLists := func(list string) storagetest.Tree {
		return storagetest.Photos("images/pie", "images/soup").With("meta/train.json", list, "meta/test.json", strings.ReplaceAll(list, "0", "1"))
	}
	classError(t, storagetest.InDirectory(t, withLists(`{"pie":["pie/0"],"soup":["soup/0"]}`)), storage.Options{Split: "train"}, "metadata.csv")
	food := withLists(`{"id":"pie/0"}` + "\n" + `{"id":"soup/0"}` + "\n")
	for _, split := range []string{"", "train"} {
		message := classError(t, storagetest.InDirectory(t, food), storage.Options{Split: split}, "metadata.csv")
		images := storagetest.WriteFiles(t, storagetest.Quoted(t, `open '(.*?)' after`, message), storagetest.Tree{"metadata.csv": "file_name,n\npie/0.jpg,0\nsoup/0.jpg,1\n"})
		checkClasses(t, images, storage.Options{Split: split}, classResult{rows: 2})
	}
	described := storagetest.Photos("images/pie", "images/soup").With("meta/train.csv", "path,n\npie/0.jpg,0\n", "meta/test.csv", "path,n\npie/1.jpg,0\n")
	checkClasses(t, storagetest.InDirectory(t, described), storage.Options{Split: "train"}, classResult{rows: 1})
}

func TestSampleSubmissionIsNotTheData(t *testing.T) {
	const table = "id,n\n1,0\n"
	archives := storagetest.Tree{"train.zip": zipOfTree(t, storagetest.Photos("cat", "dog")), "test1.zip": zipOfTree(t, storagetest.Photos("test1"))}
	competition := storagetest.InDirectory(t, archives.With("sampleSubmission.csv", table))
	checkClasses(t, competition, storage.Options{Split: "train"}, classResult{4, "cat=0 dog=1", true})
	checkClasses(t, competition, storage.Options{Split: "test"}, classResult{2, "", true})
	message := classError(t, competition, storage.Options{}, "has the splits")
	checkClasses(t, storagetest.Quoted(t, `such as '(.*?)'`, message), storage.Options{}, classResult{4, "cat=0 dog=1", false})
	checkClasses(t, storagetest.InDirectory(t, storagetest.Photos("cat", "dog").With("sample_submission.csv", table)), storage.Options{}, classResult{4, "cat=0 dog=1", false})
	classError(t, storagetest.InDirectory(t, storagetest.Tree{"train.7z": "7z\x00", "sample_submission.csv": table}), storage.Options{}, "sample submission")
	checkClasses(t, storagetest.InDirectory(t, storagetest.Tree{"train.zip": archives["train.zip"], "train.csv": table}), storage.Options{}, classResult{rows: 1})
	checkClasses(t, storagetest.InDirectory(t, storagetest.Tree{"sample_submission.csv": table, "notes.pdf": "%PDF"}), storage.Options{}, classResult{rows: 1})
}

func TestAdviceSaysWhatEveryFileDoes(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Photos("expired", "forged", "valid"))
	classError(t, dir, storage.Options{}, `"*", which reads "valid" as a class`)
	checkClasses(t, dir, storage.Options{Split: "*"}, classResult{6, "expired=0 forged=1 valid=2", false})

	training := zipOfTree(t, storagetest.Photos("ant", "bee", "cat"))
	dir = storagetest.InDirectory(t, storagetest.Tree{"train.zip": training[:len(training)/2], "test.zip": zipOfTree(t, storagetest.Photos("bee", "cat"))})
	classError(t, dir+"/test.zip", storage.Options{}, `"*", which may give the classes other labels`)
	storagetest.WriteFiles(t, dir, storagetest.Tree{"train.zip": training})
	checkClasses(t, dir+"/test.zip", storage.Options{}, classResult{4, "bee=1 cat=2", true})
}

func TestAdviceCanBeFollowedInOrder(t *testing.T) {
	symbols := storagetest.Photos("_", "a")
	classError(t, storagetest.InDirectory(t, symbols), storage.Options{}, "a name that begins with a letter")
	checkClasses(t, storagetest.InDirectory(t, symbols.Renamed(strings.NewReplacer("_", "low").Replace)), storage.Options{}, classResult{4, "a=0 low=1", false})

	leaves := storagetest.Photos("leaves/rust", "leaves/scab")
	for name, content := range storagetest.Photos("leaves/rust", "leaves/scab") {
		leaves["upload/"+name] = content
	}
	message := classError(t, storagetest.InDirectory(t, leaves), storage.Options{}, "to read only the originals, remove")
	checkClasses(t, storagetest.Quoted(t, `only the copies, open '(.*?)'`, message), storage.Options{}, classResult{4, "rust=0 scab=1", false})

	speech := storeTar(t, packTar(t, "BOOKS.txt 19/19-198-0.flac 19/19-198-1.flac 19/19-198.trans.txt"))[0]
	checkReadersRefuse(t, speech, 4, "unpack it and open the directory; otherwise.*first dot")
}

func TestListOfHeldOutSamplesInTarIsRefused(t *testing.T) {
	archive := storeTar(t, packTar(t, "no/0.wav yes/1.wav testing_list.txt validation_list.txt"))[0]
	checkReadersRefuse(t, archive, 4, "testing_list.txt.*unpack the archive.*metadata.csv.*not held-out data")
	unpacked := storagetest.Tree{"no/0.wav": "a", "yes/1.wav": "b", "testing_list.txt": "yes/1.wav\n", "metadata.csv": "file_name,n\nno/0.wav,0\n"}
	checkClasses(t, storagetest.InDirectory(t, unpacked), storage.Options{}, classResult{rows: 1})
	for _, members := range []string{"a.txt test_list.txt", "a.wav a.txt test_list.wav test_list.txt"} {
		if got := storagetest.ReadTextColumn(t, storeTar(t, packTar(t, members))[0], "__key__", storage.Options{}); got != "a test_list" {
			t.Errorf("%s: got the samples %q", members, got)
		}
	}
}

// zipOfTree returns the content of a zip archive of files.
func zipOfTree(t *testing.T, files storagetest.Tree) string {
	content, err := os.ReadFile(storagetest.WriteZip(t, files))
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}
