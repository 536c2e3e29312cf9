package discovery_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

func TestKeywordInsideWordNeedsSibling(t *testing.T) {
	const pets = "trainset/ant/0.png trainset/bee/0.png testset/bee/0.png"
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: "trainset.csv testset.csv", Split: "train", Rows: "0"},
		{Files: "trainset.csv testset.csv", Err: "has the splits", Rows: "0"},
		{Files: "trainset.csv testset.csv", Path: "*.csv", Err: "has the splits", Rows: "0"},
		{Files: "TrainingData.csv TestData.csv valset.csv", Split: "validation+test", Rows: "2 1"},
		{Files: "trainset_0.csv trainset_1.csv testset_unlabeled.csv", Split: "train", Rows: "0 1"},
		{Files: "newsTrain.csv newsTest.csv", Split: "train", Rows: "0"},
		{Files: "eng.train.csv eng.testa.csv eng.testb.csv", Split: "test", Rows: "1 2"},
		{Files: "training_data/trainset.csv training_data/testset.csv", Split: "train", Rows: "0"},
		{Files: "trainset.csv testset.csv", Split: "testset", Rows: "1"},
		{Files: "train.csv test.csv trainLabels.csv testLabels.csv", Split: "train", Rows: "0"},
		{Files: pets, Split: "train", Rows: "0:ant0 1:bee1"},
		{Files: pets, Split: "test", Rows: "2:bee1"},
		{Files: pets, Path: "testset", Rows: "2:bee1"},
		{Files: "trainset/ant/0.png trainset/bee/0.png testset/0.png", Split: "test", Rows: "2"},
		{Files: "trainA/0.png trainB/0.png testA/0.png testB/0.png", Split: "train", Rows: "0:trainA0 1:trainB1"},
		{Files: "latest.csv strain.csv", Rows: "0 1"},
		{Files: "latest.csv train.csv", Rows: "1"},
		{Files: "constraint/0.png contest/0.png protest/0.png", Split: "train", Rows: "0:constraint0 1:contest1 2:protest2"},
		{Files: "boot/0.png tester/0.png trainer/0.png", Rows: "0:boot0 1:tester1 2:trainer2"},
	})
}

func TestOrdinaryWordsWithKeywordsOmitNoFiles(t *testing.T) {
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: "apple.csv banana.csv tester.csv trainer.csv yak.csv", Split: "train", Rows: "0 1 2 3 4"},
		{Files: "apple.csv banana.csv retest.csv retrain.csv yak.csv", Rows: "0 1 2 3 4"},
		{Files: "ant/a/0.png bee/b/0.png cat/c/0.png tester/d/0.png trainer/e/0.png", Rows: "0:ant0 1:bee1 2:cat2 3:tester3 4:trainer4"},
		{Files: "mytrain.csv mytest.csv notes.csv", Split: "train", Err: "may not denote a split", Rows: "0"},
		{Files: "apple.csv tester.csv trainer.csv", Split: "all", Rows: "0 1 2"},
		{Files: "mytrain.csv mytest.csv sample_submission.csv", Split: "train", Rows: "0"},
		{Files: "trainset.csv testset.csv sample_submission.csv", Split: "train", Rows: "0"},
		{Files: "trainset.csv testset.csv oil.csv stores.csv holidays.csv", Split: "train", Rows: "0"},
	})
}

func TestHoldoutFileIsRefused(t *testing.T) {
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: "reviews.csv holdout.csv", Err: "holdout.csv", Rows: "0"},
		{Files: "reviews.csv reviews_held_out.csv", Split: "train", Err: "held_out.csv", Rows: "0"},
		{Files: "reviews/0.csv Holdout/0.csv", Path: "*/*.csv", Err: "Holdout", Rows: "0"},
		{Files: "reviews.csv holdout.csv", Split: "holdout", Rows: "1"},
		{Files: "holdout.csv reviews.csv", Split: "*", Rows: "0 1"},
		{Files: "holdout_0.csv holdout_1.csv", Rows: "0 1"},
		{Files: "household_output.csv reviews.csv", Rows: "0 1"},
	})
}

func TestNestedClassNamedTrainOmitsNoClasses(t *testing.T) {
	const vehicles, people = "photos/bus/0.png photos/cat/0.png photos/train/more/0.png", "train/a/0.png train/b/0.png query/c/0.png gallery/c/0.png"
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: vehicles, Err: "may not denote a split", Rows: "2:more0"},
		{Files: vehicles, Split: "train", Err: "may not denote a split", Rows: "2:more0"},
		{Files: vehicles, Split: "*", Rows: "0:bus0 1:cat1 2:train2"},
		{Files: vehicles, Path: "photos", Rows: "0:bus0 1:cat1 2:train2"},
		{Files: "x/" + strings.ReplaceAll(people, " ", " x/"), Split: "train", Rows: "0:a0 1:b1"},
		{Files: people, Split: "train", Err: "retrieval dataset", Rows: "0:a0 1:b1"},
		{Files: "train/a/0.png train/b/0.png other/0.png", Split: "train", Rows: "0:a0 1:b1"},
	})
}

func TestDoubtfulDivisionOfTableWithLogDoesNotOfferEveryFile(t *testing.T) {
	for split, names := range map[string]string{"": "news.parquet news_test.parquet", "train": "train/a_train.parquet train/a_val.parquet"} {
		log := ""
		for name := range strings.FieldsSeq(names) {
			log += fmt.Sprintf(`{"add":{"path":%q}}`+"\n", name)
		}
		texts := map[string]string{"_delta_log/00000000000000000000.json": log}
		root := storagetest.DiscoveryCase{Files: names + " deleted.parquet", Texts: texts}.CreateDatasets(t)[0]
		_, err := storage.Open(root, storage.Options{Split: split, Cache: t.TempDir()})
		if !errors.Is(err, format.ErrDoubt) || !strings.HasSuffix(err.Error(), `if these are not held-out data, set Options.Split to "all"`) {
			t.Errorf("%s: got the error %v, want a doubt that offers all splits", names, err)
		}
		if rows, err := storagetest.ReadFirstColumn(t, root, storage.Options{Split: "all", Cache: t.TempDir()}); rows != "0 1" || err != nil {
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
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: "reviews.csv final_test.csv", Err: `final_test.csv.*if these are not held-out data`, Rows: "0"},
		{Files: "reviews.csv final_test.csv", Split: "train", Err: "final_test.csv", Rows: "0"},
		{Files: "reviews.csv final_test.csv", Path: "*.csv", Err: "final_test.csv", Rows: "0"},
		{Files: "reviews[1].csv reviews[2]_final_test.csv", Err: "final_test.csv", Rows: "0"},
		{Files: "reviews.csv final_test.csv", Split: "*", Rows: "1 0"},
		{Files: "reviews.csv final_test.csv", Path: "{reviews,final_test}.csv", Rows: "1 0"},
		{Files: "train-station.csv car-test.csv tree.csv", Err: "car-test.csv", Rows: "0"},
		{Files: "news.csv news_test.csv", Err: "belong to no split", Rows: "0"},
		{Files: "news.csv news_test.csv", Path: "*.csv", Err: "news_test.csv", Rows: "0"},
		{Files: "train.csv holdout.csv", Path: "*.csv", Err: "holdout.csv", Rows: "0"},
		{Files: "ships_train.csv submission.csv", Split: "train", Rows: "0"},
		{Files: titles, Rows: strings.Join(everyTitle, " ")},
	})
}

func TestPatternThatMatchesSeveralSplitsIsRefused(t *testing.T) {
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: "train.csv test.csv train.parquet", Path: "*.csv", Err: `such as '.*/train\*\.csv'`, Rows: "0"},
		{Files: "train/0.parquet train/a/1.parquet val/0.parquet train/2.csv", Path: "**/*.parquet", Err: `/train/\*\*/\*.parquet'`, Rows: "0 1"},
		{Files: "train/ant/0.png train/bee/0.png val/ant/0.png", Path: "*/*/*.png", Err: `/train/\*/\*.png'`, Rows: "0:ant0 1:bee1"},
		{Files: "de/train.csv de/test.csv en/train.csv", Path: "{de,en}", Err: "has the splits", Rows: "0 2"},
		{Files: "train.csv test.csv", Path: "{train,test}.csv", Rows: "1 0"},
		{Files: "train/0.csv val/0.csv test/0.csv", Path: "{train,val}/*.csv", Rows: "0 1"},
		{Files: "train.csv test.csv", Path: "*.csv", Split: "all", Rows: "1 0"},
	})
}

func TestSplitDirectoryBesideClasses(t *testing.T) {
	const pets = "ant/0.png bee/0.png val/bee/0.png"
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: pets, Split: "train", Rows: "0:ant0 1:bee1"},
		{Files: pets, Split: "validation", Rows: "2:bee1"},
		{Files: pets, Path: "val", Rows: "2:bee1"},
		{Files: pets, Split: "all", Rows: "0:ant0 1:bee1 2:bee1"},
		{Files: pets, Err: "has the splits", Rows: "0:ant0 1:bee1"},
		{Files: pets + " test/0.png", Split: "train", Rows: "0:ant0 1:bee1"},
		{Files: "x/ant/0.png x/bee/0.png x/holdout/bee/0.png", Split: "holdout", Rows: "2:bee1"},
		{Files: "ant/0.png bee/0.png TestSet/bee/0.png", Split: "test", Rows: "2:bee1"},
		{Files: "bus/0.png train/0.png val_v2/train/0.png", Split: "train", Rows: "0:bus0 1:train1"},
		{Files: "bus/0.png train/0.png val_v2/train/0.png", Split: "val", Rows: "2:train1"},
		{Files: "ant/0.png bee/0.png test/0.png", Err: `"test" seems to be a split`, Rows: "0:ant0 1:bee1"},
		{Files: "ant/0.png bee/0.png holdout/0.png", Path: "*/*.png", Err: "seems to be a split", Rows: "0:ant0 1:bee1"},
		{Files: "ant/a/0.png bee/b/0.png TestSet/0.png", Err: "seems to be a split", Rows: "0:ant0 1:bee1"},
		{Files: "ant/0.png bee/0.png train/ant/0.png train/bee/0.png", Err: `"train" seems to be a split`, Rows: "2:ant0 3:bee1"},
		{Files: "ant/0.png bee/0.png test/0.png", Split: "*", Rows: "0:ant0 1:bee1 2:test2"},
		{Files: "invalid/0.png valid/0.png", Split: "train", Rows: "0:invalid0 1:valid1"},
		{Files: "train/control/0.png train/test/0.png", Path: "train", Rows: "0:control0 1:test1"},
	})
}

func TestOrdinaryKeywordsSelectNoFiles(t *testing.T) {
	const coco = "train/COCO_train2014_0.png train/COCO_val2014_1.png"
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: "bullet_train/0.png cat/0.png test_tube/0.png", Split: "train", Rows: "0:bullet_train0 1:cat1 2:test_tube2"},
		{Files: "bullet_train/0.png cat/0.png test_tube/0.png", Split: "test", Err: "no split"},
		{Files: coco, Split: "train", Rows: "0 1"},
		{Files: coco, Path: "train", Split: "train", Rows: "0 1"},
		{Files: "val/COCO_train2014_0.png val/COCO_val2014_1.png", Split: "val", Rows: "0 1"},
		{Files: "train_labeled/0.png test_public/0.png", Split: "train", Err: "may not denote a split", Rows: "0"},
		{Files: "train/news_train.csv train/news_val.csv", Split: "train", Err: "may not denote a split", Rows: "0"},
		{Files: "train/0.png test_public/0.png masks/0.png", Split: "train", Err: "may not denote a split", Rows: "0"},
		{Files: "ant/0.png bus/0.png car/0.png test_tube/0.png train/0.png", Split: "train", Rows: "0:ant0 1:bus1 2:car2 3:test_tube3 4:train4"},
		{Files: "train/ant/0.png train/bee/0.png test_public/0.png a/0.png b/0.png", Split: "train", Rows: "0:ant0 1:bee1"},
		{Files: "train_0.png test_0.png logo.png", Split: "train", Rows: "0"},
	})
}

func TestUnreadListsOfSplitsAreRefused(t *testing.T) {
	const images, refusal = "images/ant/0.png images/bee/0.png", "seem to list several splits.*metadata.csv.*not held-out data"
	lists := func(names string) map[string]string { return storagetest.FilesWithContent(t, "0\n", names) }
	var cases []storagetest.HeldOutCase
	for _, names := range []string{
		"ImageSets/Main/train.txt ImageSets/Main/val.txt", "testing_list.txt validation_list.txt", "train_test_split.txt",
		"trainlist01.txt testlist01.txt", "Flickr_8k.trainImages.txt Flickr_8k.testImages.txt", "list_eval_partition.txt",
		"annotations/trainval.txt annotations/test.txt",
	} {
		cases = append(cases, storagetest.HeldOutCase{Files: images, Texts: lists(names), Split: "train", Err: refusal})
	}
	for _, names := range []string{"labels.txt train.py test.py", "train.txt", "train_log.txt val_log.txt", "latest.txt blood_test.txt"} {
		cases = append(cases, storagetest.HeldOutCase{Files: images, Texts: lists(names), Rows: "0:ant0 1:bee1"})
	}
	withMetadata := lists("train.txt val.txt")
	withMetadata["metadata.csv"] = "file_name\nimages/bee/0.png\n"
	const energon = "split_parts:\n  train: ['shard_{0..1}.tar']\n"
	archives := func(splits string) map[string]string {
		files := storagetest.FilesWithContent(t, "offsets", "shard_0.tar.idx")
		for i := range 3 {
			files[fmt.Sprintf("shard_%d.tar", i)] = encodeTar(t, "0.txt")
		}
		files[".nv-meta/split.yaml"] = splits
		return files
	}
	storagetest.CheckHeldOutCases(t, append(cases,
		storagetest.HeldOutCase{Files: images, Texts: withMetadata, Split: "train", Rows: "1"},
		storagetest.HeldOutCase{Files: "train/0.png val/0.png", Texts: lists("train.txt val.txt"), Split: "train", Rows: "0"},
		storagetest.HeldOutCase{Files: "val/0.png", Texts: lists("val/val_list.txt"), Path: "val", Rows: "0"},
	))

	opts := storage.Options{Cache: t.TempDir(), Warn: func(string) {}}
	if n := storagetest.MustOpen(t, storagetest.WriteFiles(t, t.TempDir(), archives(energon+"  val: []\n")), opts).Len(); n != 3 {
		t.Errorf("without held-out shards, Energon's dataset has %d rows, want 3", n)
	}
	dir := storagetest.WriteFiles(t, t.TempDir(), archives(energon+"  val: [shard_2.tar]\n"))
	hub := storagetest.DiscoveryCase{Texts: archives(energon + "  val: [shard_2.tar]\n")}.CreateDatasets(t)[1]
	for _, path := range []string{dir, dir + "/*.tar", hub} {
		_, err := storage.Open(path, opts)
		advice := storagetest.SuggestedPath().FindStringSubmatch(fmt.Sprint(err))
		if advice == nil {
			t.Fatalf("%s: got the error %v, want one that suggests a path", path, err)
		}
		if n := storagetest.MustOpen(t, advice[1], opts).Len(); n != 2 {
			t.Errorf("%s has %d rows, want the 2 training rows", advice[1], n)
		}
	}
	opts.Split = "all"
	if n := storagetest.MustOpen(t, dir, opts).Len(); n != 3 {
		t.Errorf("all of Energon's splits have %d rows, want 3", n)
	}
}

func TestCardThatMatchesNoFilesIsRefused(t *testing.T) {
	card := map[string]string{"README.md": "---\nconfigs: [{config_name: default, data_files: [{split: train, path: data/train-*}]}]\n---\n"}
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: "a.csv b.csv", Texts: card, Split: "train", Err: "README.md: the configs in the dataset card match no files"},
		{Files: "a.csv b.csv", Texts: card, Path: "a*", Rows: "0"},
		{Files: "a.csv b.csv", Texts: card, Split: "*", Rows: "0 1"},
	})
}

// The keyword of CoNLL's files is in their extension, so only Options.Format can read them.
func TestSplitKeywordInExtension(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"eng.train": "a\nb\nc\n", "eng.testa": "d\n", "eng.testb": "e\n"})
	opts := storage.Options{Format: "text", Cache: t.TempDir()}
	_, err := storage.Open(dir+"/eng.*", opts)
	splits, ok := errors.AsType[*storage.SplitError](err)
	if !ok {
		t.Fatalf("got the error %v, want a SplitError", err)
	}
	for split, want := range map[string]int{"train": 3, "test": 2} {
		selected := opts
		selected.Split = split
		if a, b := storagetest.MustOpen(t, splits.Splits[split], opts).Len(), storagetest.MustOpen(t, dir+"/eng.*", selected).Len(); a != want || b != want {
			t.Errorf("%s has %d rows by its path and %d by its name, want %d", split, a, b, want)
		}
	}
}
