package storage_test

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// heldOutCase describes a dataset, and what happens if it is opened. The files and rows are as in discoveryCase.
type heldOutCase struct {
	files       string
	texts       map[string]string
	path, split string
	err         string // a regexp for the error; "" if the dataset opens
	rows        string // the rows of the dataset or, after an error, of the first path that the error suggests
}

var suggestedPath = regexp.MustCompile(`(?:open|such as) '([^']*)'(?: \(\d+ of the \d+ files\))?( with Options.Split "\*")?`)

// checkHeldOutCases opens each case locally and on the Hub, and follows the advice of any error.
func checkHeldOutCases(t *testing.T, cases []heldOutCase) {
	for i, c := range cases {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			for _, root := range (discoveryCase{files: c.files, texts: c.texts}).createDatasets(t) {
				opts := storage.Options{Split: c.split, Cache: t.TempDir(), Warn: func(string) {}}
				rows, err := readFirstColumn(t, root+"/"+c.path, opts)
				if (err == nil) != (c.err == "") || err != nil && !regexp.MustCompile(c.err).MatchString(err.Error()) {
					t.Fatalf("%+v: got the rows %q and the error %v", c, rows, err)
				}
				if err != nil && c.rows != "" {
					advice := suggestedPath.FindStringSubmatch(err.Error())
					if advice == nil {
						t.Fatalf("%+v: the error suggests no path: %v", c, err)
					}
					if advice[2] != "" {
						opts.Split = "*"
					}
					var adviceErr error
					if rows, adviceErr = readFirstColumn(t, advice[1], opts); adviceErr != nil {
						t.Fatalf("%+v: the advice of %q fails: %v", c, err, adviceErr)
					}
				}
				if rows != c.rows {
					t.Errorf("%+v: got the rows %q after the error %v", c, rows, err)
				}
			}
		})
	}
}

func TestKeywordInsideWordNeedsSibling(t *testing.T) {
	const pets = "trainset/ant/0.png trainset/bee/0.png testset/bee/0.png"
	checkHeldOutCases(t, []heldOutCase{
		{files: "trainset.csv testset.csv", split: "train", rows: "0"},
		{files: "trainset.csv testset.csv", err: "has the splits", rows: "0"},
		{files: "trainset.csv testset.csv", path: "*.csv", err: "has the splits", rows: "0"},
		{files: "TrainingData.csv TestData.csv valset.csv", split: "validation+test", rows: "2 1"},
		{files: "trainset_0.csv trainset_1.csv testset_unlabeled.csv", split: "train", rows: "0 1"},
		{files: "newsTrain.csv newsTest.csv", split: "train", rows: "0"},
		{files: "eng.train.csv eng.testa.csv eng.testb.csv", split: "test", rows: "1 2"},
		{files: "training_data/trainset.csv training_data/testset.csv", split: "train", rows: "0"},
		{files: "trainset.csv testset.csv", split: "testset", rows: "1"},
		{files: "train.csv test.csv trainLabels.csv testLabels.csv", split: "train", rows: "0"},
		{files: pets, split: "train", rows: "0:ant0 1:bee1"},
		{files: pets, split: "test", rows: "2:bee1"},
		{files: pets, path: "testset", rows: "2:bee1"},
		{files: "trainset/ant/0.png trainset/bee/0.png testset/0.png", split: "test", rows: "2"},
		{files: "trainA/0.png trainB/0.png testA/0.png testB/0.png", split: "train", rows: "0:trainA0 1:trainB1"},
		{files: "latest.csv strain.csv", rows: "0 1"},
		{files: "latest.csv train.csv", rows: "1"},
		{files: "constraint/0.png contest/0.png protest/0.png", split: "train", rows: "0:constraint0 1:contest1 2:protest2"},
		{files: "boot/0.png tester/0.png trainer/0.png", rows: "0:boot0 1:tester1 2:trainer2"},
	})
}

func TestOrdinaryWordsWithKeywordsOmitNoFiles(t *testing.T) {
	checkHeldOutCases(t, []heldOutCase{
		{files: "apple.csv banana.csv tester.csv trainer.csv yak.csv", split: "train", rows: "0 1 2 3 4"},
		{files: "apple.csv banana.csv retest.csv retrain.csv yak.csv", rows: "0 1 2 3 4"},
		{files: "ant/a/0.png bee/b/0.png cat/c/0.png tester/d/0.png trainer/e/0.png", rows: "0:ant0 1:bee1 2:cat2 3:tester3 4:trainer4"},
		{files: "mytrain.csv mytest.csv notes.csv", split: "train", err: "may not denote a split", rows: "0"},
		{files: "apple.csv tester.csv trainer.csv", split: "all", rows: "0 1 2"},
		{files: "mytrain.csv mytest.csv sample_submission.csv", split: "train", rows: "0"},
		{files: "trainset.csv testset.csv sample_submission.csv", split: "train", rows: "0"},
		{files: "trainset.csv testset.csv oil.csv stores.csv holidays.csv", split: "train", rows: "0"},
	})
}

func TestHoldoutFileIsRefused(t *testing.T) {
	checkHeldOutCases(t, []heldOutCase{
		{files: "reviews.csv holdout.csv", err: "holdout.csv", rows: "0"},
		{files: "reviews.csv reviews_held_out.csv", split: "train", err: "held_out.csv", rows: "0"},
		{files: "reviews/0.csv Holdout/0.csv", path: "*/*.csv", err: "Holdout", rows: "0"},
		{files: "reviews.csv holdout.csv", split: "holdout", rows: "1"},
		{files: "holdout.csv reviews.csv", split: "*", rows: "0 1"},
		{files: "holdout_0.csv holdout_1.csv", rows: "0 1"},
		{files: "household_output.csv reviews.csv", rows: "0 1"},
	})
}

func TestNestedClassNamedTrainOmitsNoClasses(t *testing.T) {
	const vehicles, people = "photos/bus/0.png photos/cat/0.png photos/train/more/0.png", "train/a/0.png train/b/0.png query/c/0.png gallery/c/0.png"
	checkHeldOutCases(t, []heldOutCase{
		{files: vehicles, err: "may not denote a split", rows: "2:more0"},
		{files: vehicles, split: "train", err: "may not denote a split", rows: "2:more0"},
		{files: vehicles, split: "*", rows: "0:bus0 1:cat1 2:train2"},
		{files: vehicles, path: "photos", rows: "0:bus0 1:cat1 2:train2"},
		{files: "x/" + strings.ReplaceAll(people, " ", " x/"), split: "train", rows: "0:a0 1:b1"},
		{files: people, split: "train", err: "retrieval dataset", rows: "0:a0 1:b1"},
		{files: "train/a/0.png train/b/0.png other/0.png", split: "train", rows: "0:a0 1:b1"},
	})
}

func TestDoubtfulDivisionOfTableWithLogDoesNotOfferEveryFile(t *testing.T) {
	for split, names := range map[string]string{"": "news.parquet news_test.parquet", "train": "train/a_train.parquet train/a_val.parquet"} {
		log := ""
		for name := range strings.FieldsSeq(names) {
			log += fmt.Sprintf(`{"add":{"path":%q}}`+"\n", name)
		}
		texts := map[string]string{"_delta_log/00000000000000000000.json": log}
		root := discoveryCase{files: names + " deleted.parquet", texts: texts}.createDatasets(t)[0]
		_, err := storage.Open(root, storage.Options{Split: split, Cache: t.TempDir()})
		if !errors.Is(err, format.ErrDoubt) || !strings.HasSuffix(err.Error(), `if these are not held-out data, set Options.Split to "all"`) {
			t.Errorf("%s: got the error %v, want a doubt that offers all splits", names, err)
		}
		if rows, err := readFirstColumn(t, root, storage.Options{Split: "all", Cache: t.TempDir()}); rows != "0 1" || err != nil {
			t.Errorf("%s: after following the advice, got the rows %q and the error %v", names, rows, err)
		}
	}
}

func TestHeldOutFileBesideOthersIsRefused(t *testing.T) {
	titles := "Blood_test.csv"
	for i := range 120 {
		titles += fmt.Sprintf(" title_%c%c.csv", 'a'+i/26, 'a'+i%26)
	}
	var everyTitle []string
	for i := range 121 {
		everyTitle = append(everyTitle, fmt.Sprint(i))
	}
	checkHeldOutCases(t, []heldOutCase{
		{files: "reviews.csv final_test.csv", err: `final_test.csv.*if these are not held-out data`, rows: "0"},
		{files: "reviews.csv final_test.csv", split: "train", err: "final_test.csv", rows: "0"},
		{files: "reviews.csv final_test.csv", path: "*.csv", err: "final_test.csv", rows: "0"},
		{files: "reviews[1].csv reviews[2]_final_test.csv", err: "final_test.csv", rows: "0"},
		{files: "reviews.csv final_test.csv", split: "*", rows: "1 0"},
		{files: "reviews.csv final_test.csv", path: "{reviews,final_test}.csv", rows: "1 0"},
		{files: "train-station.csv car-test.csv tree.csv", err: "car-test.csv", rows: "0"},
		{files: "news.csv news_test.csv", err: "belong to no split", rows: "0"},
		{files: "news.csv news_test.csv", path: "*.csv", err: "news_test.csv", rows: "0"},
		{files: "train.csv holdout.csv", path: "*.csv", err: "holdout.csv", rows: "0"},
		{files: "ships_train.csv submission.csv", split: "train", rows: "0"},
		{files: titles, rows: strings.Join(everyTitle, " ")},
	})
}

func TestPatternThatMatchesSeveralSplitsIsRefused(t *testing.T) {
	checkHeldOutCases(t, []heldOutCase{
		{files: "train.csv test.csv train.parquet", path: "*.csv", err: `such as '.*/train\*\.csv'`, rows: "0"},
		{files: "train/0.parquet train/a/1.parquet val/0.parquet train/2.csv", path: "**/*.parquet", err: `/train/\*\*/\*.parquet'`, rows: "0 1"},
		{files: "train/ant/0.png train/bee/0.png val/ant/0.png", path: "*/*/*.png", err: `/train/\*/\*.png'`, rows: "0:ant0 1:bee1"},
		{files: "de/train.csv de/test.csv en/train.csv", path: "{de,en}", err: "has the splits", rows: "0 2"},
		{files: "train.csv test.csv", path: "{train,test}.csv", rows: "1 0"},
		{files: "train/0.csv val/0.csv test/0.csv", path: "{train,val}/*.csv", rows: "0 1"},
		{files: "train.csv test.csv", path: "*.csv", split: "all", rows: "1 0"},
	})
}

func TestSplitDirectoryBesideClasses(t *testing.T) {
	const pets = "ant/0.png bee/0.png val/bee/0.png"
	checkHeldOutCases(t, []heldOutCase{
		{files: pets, split: "train", rows: "0:ant0 1:bee1"},
		{files: pets, split: "validation", rows: "2:bee1"},
		{files: pets, path: "val", rows: "2:bee1"},
		{files: pets, split: "all", rows: "0:ant0 1:bee1 2:bee1"},
		{files: pets, err: "has the splits", rows: "0:ant0 1:bee1"},
		{files: pets + " test/0.png", split: "train", rows: "0:ant0 1:bee1"},
		{files: "x/ant/0.png x/bee/0.png x/holdout/bee/0.png", split: "holdout", rows: "2:bee1"},
		{files: "ant/0.png bee/0.png TestSet/bee/0.png", split: "test", rows: "2:bee1"},
		{files: "bus/0.png train/0.png val_v2/train/0.png", split: "train", rows: "0:bus0 1:train1"},
		{files: "bus/0.png train/0.png val_v2/train/0.png", split: "val", rows: "2:train1"},
		{files: "ant/0.png bee/0.png test/0.png", err: `"test" seems to be a split`, rows: "0:ant0 1:bee1"},
		{files: "ant/0.png bee/0.png holdout/0.png", path: "*/*.png", err: "seems to be a split", rows: "0:ant0 1:bee1"},
		{files: "ant/a/0.png bee/b/0.png TestSet/0.png", err: "seems to be a split", rows: "0:ant0 1:bee1"},
		{files: "ant/0.png bee/0.png train/ant/0.png train/bee/0.png", err: `"train" seems to be a split`, rows: "2:ant0 3:bee1"},
		{files: "ant/0.png bee/0.png test/0.png", split: "*", rows: "0:ant0 1:bee1 2:test2"},
		{files: "invalid/0.png valid/0.png", split: "train", rows: "0:invalid0 1:valid1"},
		{files: "train/control/0.png train/test/0.png", path: "train", rows: "0:control0 1:test1"},
	})
}

func TestOrdinaryKeywordsSelectNoFiles(t *testing.T) {
	const coco = "train/COCO_train2014_0.png train/COCO_val2014_1.png"
	checkHeldOutCases(t, []heldOutCase{
		{files: "bullet_train/0.png cat/0.png test_tube/0.png", split: "train", rows: "0:bullet_train0 1:cat1 2:test_tube2"},
		{files: "bullet_train/0.png cat/0.png test_tube/0.png", split: "test", err: "no split"},
		{files: coco, split: "train", rows: "0 1"},
		{files: coco, path: "train", split: "train", rows: "0 1"},
		{files: "val/COCO_train2014_0.png val/COCO_val2014_1.png", split: "val", rows: "0 1"},
		{files: "train_labeled/0.png test_public/0.png", split: "train", err: "may not denote a split", rows: "0"},
		{files: "train/news_train.csv train/news_val.csv", split: "train", err: "may not denote a split", rows: "0"},
		{files: "train/0.png test_public/0.png masks/0.png", split: "train", err: "may not denote a split", rows: "0"},
		{files: "ant/0.png bus/0.png car/0.png test_tube/0.png train/0.png", split: "train", rows: "0:ant0 1:bus1 2:car2 3:test_tube3 4:train4"},
		{files: "train/ant/0.png train/bee/0.png test_public/0.png a/0.png b/0.png", split: "train", rows: "0:ant0 1:bee1"},
		{files: "train_0.png test_0.png logo.png", split: "train", rows: "0"},
	})
}

func TestUnreadListsOfSplitsAreRefused(t *testing.T) {
	const images, refusal = "images/ant/0.png images/bee/0.png", "seem to list several splits.*metadata.csv.*not held-out data"
	lists := func(names string) map[string]string { return filesWithContent(t, "0\n", names) }
	var cases []heldOutCase
	for _, names := range []string{
		"ImageSets/Main/train.txt ImageSets/Main/val.txt", "testing_list.txt validation_list.txt", "train_test_split.txt",
		"trainlist01.txt testlist01.txt", "Flickr_8k.trainImages.txt Flickr_8k.testImages.txt", "list_eval_partition.txt",
		"annotations/trainval.txt annotations/test.txt",
	} {
		cases = append(cases, heldOutCase{files: images, texts: lists(names), split: "train", err: refusal})
	}
	for _, names := range []string{"labels.txt train.py test.py", "train.txt", "train_log.txt val_log.txt", "latest.txt blood_test.txt"} {
		cases = append(cases, heldOutCase{files: images, texts: lists(names), rows: "0:ant0 1:bee1"})
	}
	withMetadata := lists("train.txt val.txt")
	withMetadata["metadata.csv"] = "file_name\nimages/bee/0.png\n"
	const energon = "split_parts:\n  train: ['shard_{0..1}.tar']\n"
	archives := func(splits string) map[string]string {
		files := filesWithContent(t, "offsets", "shard_0.tar.idx")
		for i := range 3 {
			files[fmt.Sprintf("shard_%d.tar", i)] = encodeTar(t, "0.txt")
		}
		files[".nv-meta/split.yaml"] = splits
		return files
	}
	checkHeldOutCases(t, append(cases,
		heldOutCase{files: images, texts: withMetadata, split: "train", rows: "1"},
		heldOutCase{files: "train/0.png val/0.png", texts: lists("train.txt val.txt"), split: "train", rows: "0"},
		heldOutCase{files: "val/0.png", texts: lists("val/val_list.txt"), path: "val", rows: "0"},
	))

	opts := storage.Options{Cache: t.TempDir(), Warn: func(string) {}}
	if n := mustOpen(t, writeFiles(t, t.TempDir(), archives(energon+"  val: []\n")), opts).Len(); n != 3 {
		t.Errorf("without held-out shards, Energon's dataset has %d rows, want 3", n)
	}
	dir := writeFiles(t, t.TempDir(), archives(energon+"  val: [shard_2.tar]\n"))
	hub := discoveryCase{texts: archives(energon + "  val: [shard_2.tar]\n")}.createDatasets(t)[1]
	for _, path := range []string{dir, dir + "/*.tar", hub} {
		_, err := storage.Open(path, opts)
		advice := suggestedPath.FindStringSubmatch(fmt.Sprint(err))
		if advice == nil {
			t.Fatalf("%s: got the error %v, want one that suggests a path", path, err)
		}
		if n := mustOpen(t, advice[1], opts).Len(); n != 2 {
			t.Errorf("%s has %d rows, want the 2 training rows", advice[1], n)
		}
	}
	opts.Split = "all"
	if n := mustOpen(t, dir, opts).Len(); n != 3 {
		t.Errorf("all of Energon's splits have %d rows, want 3", n)
	}
}

func TestCardThatMatchesNoFilesIsRefused(t *testing.T) {
	card := map[string]string{"README.md": "---\nconfigs: [{config_name: default, data_files: [{split: train, path: data/train-*}]}]\n---\n"}
	checkHeldOutCases(t, []heldOutCase{
		{files: "a.csv b.csv", texts: card, split: "train", err: "README.md: the configs in the dataset card match no files"},
		{files: "a.csv b.csv", texts: card, path: "a*", rows: "0"},
		{files: "a.csv b.csv", texts: card, split: "*", rows: "0 1"},
	})
}

// The keyword of CoNLL's files is in their extension, so only Options.Format can read them.
func TestSplitKeywordInExtension(t *testing.T) {
	dir := writeFiles(t, t.TempDir(), map[string]string{"eng.train": "a\nb\nc\n", "eng.testa": "d\n", "eng.testb": "e\n"})
	opts := storage.Options{Format: "text", Cache: t.TempDir()}
	_, err := storage.Open(dir+"/eng.*", opts)
	splits, ok := errors.AsType[*storage.SplitError](err)
	if !ok {
		t.Fatalf("got the error %v, want a SplitError", err)
	}
	for split, want := range map[string]int{"train": 3, "test": 2} {
		selected := opts
		selected.Split = split
		if a, b := mustOpen(t, splits.Splits[split], opts).Len(), mustOpen(t, dir+"/eng.*", selected).Len(); a != want || b != want {
			t.Errorf("%s has %d rows by its path and %d by its name, want %d", split, a, b, want)
		}
	}
}
