package discovery_test

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// checkDiscoveryCases opens each case locally and remotely, and checks the rows and messages. If Open returns a
// SplitError, it also checks that each suggested path selects the same rows as Options.Split.
func checkDiscoveryCases(t *testing.T, cases []storagetest.DiscoveryCase) {
	for _, c := range storagetest.SubsampleUnlessLong(t, cases) {
		for _, root := range c.CreateDatasets(t) {
			messages := ""
			opts := storage.Options{Split: c.Split, Config: c.Config, Cache: t.TempDir(), Warn: func(s string) { messages += s + "\n" }}
			rows, err := storagetest.ReadFirstColumn(t, root+"/"+c.Path, opts)
			if err != nil {
				messages += err.Error()
			}
			if rows != c.Rows || (messages == "") != (c.Message == "") || !regexp.MustCompile(c.Message).MatchString(strings.ReplaceAll(messages, root, "")) {
				t.Errorf("%s: %+.200v:\ngot %q and %s", root, c, rows, messages)
			}
			if split, ok := errors.AsType[*storage.SplitError](err); ok {
				for name, path := range split.Splits {
					opts.Split = ""
					got, err := storagetest.ReadFirstColumn(t, path, opts)
					opts.Split = name
					if want, _ := storagetest.ReadFirstColumn(t, root, opts); got != want || err != nil {
						t.Errorf("%s gives %q, but the split %s %q: %v", path, got, name, want, err)
					}
				}
			}
		}
	}
}

func TestSplitsAreInferredFromFileNames(t *testing.T) {
	const imdb = "train-00000-of-00001.parquet test-00000-of-00001.parquet unsupervised-00000-of-00001.parquet"
	checkDiscoveryCases(t, []storagetest.DiscoveryCase{
		{Files: imdb, Message: `"test" "train" "unsupervised".*'/train\*'.*Options.Split`},
		{Files: imdb, Split: "unsupervised+train", Rows: "2 0"},
		{Files: "TrainingSet.csv TestSet.csv", Message: "has the splits"},
		{Files: "trainset/a.csv valset/a.csv", Message: "has the splits"},
		{Files: "trainset.csv testset.csv", Split: "*", Rows: "1 0"},
		{Files: "strain.csv latest.csv", Rows: "1 0"},
		{Files: imdb, Split: "all", Rows: "0 1 2"},
		{Files: imdb, Split: "*", Rows: "1 0 2"},
		{Files: imdb, Split: "val", Message: `no split "val"`},
		{Files: imdb, Path: "{train,test}*", Rows: "1 0"},
		{Files: imdb, Path: "*.parquet", Split: "all", Rows: "1 0 2"},
		{Files: imdb, Path: "*.parquet", Split: "test", Rows: "1"},
		{Files: "data/train-00000-of-00001.csv data/train_b-00000-of-00001.csv data/val-00000-of-00001.csv", Message: `"train" "train_b" "validation"`},
		{Files: "train0.csv test0.csv", Message: "has the splits"},
		{Files: "de/train.csv de/dev.csv en/train.csv", Message: "has the splits"},
		{Files: "training_data/train.csv training_data/test.csv", Message: "has the splits"},
		{Files: "train/a.csv test.csv", Message: "has the splits"},
		{Files: "news_train.csv news_test.csv labels.csv", Message: "has the splits"},
		{Files: "news.csv news_test.csv", Message: "files that belong to no split, such as news.csv.*if these are not held-out data"},
		{Files: "train.csv holdout.csv", Rows: "0", Message: `not read \(1 .csv\)`},
		{Files: "train.csv holdout.csv", Split: "holdout", Rows: "1"},
		{Files: "train.parquet test.csv", Split: "test", Rows: "1"},
		{Files: "train_val.csv test.py", Rows: "0"},
		{Files: "blood-test.csv height.csv", Message: "would be read together"},
		{Files: "val/a.csv", Path: "val", Split: "validation", Rows: "0"},
		{Files: "a.csv x/b.csv x/y/c.csv", Path: "**/*.csv", Rows: "0 1 2"},
		{Files: "x_2.csv x_10.csv", Rows: "1 0", Message: "x_10.csv comes before /x_2.csv"},
		{Files: "a.csv b.xlsx c.XLSX d.xml.bz2 _old/e.csv a.py LICENSE _SUCCESS", Rows: "0", Message: `^[^\n]*\(2 .xlsx, 1 .csv, 1 .xml.bz2\)[^\n]*\n$`},
	})
	if n := storagetest.MustOpen(t, "../../storage/testdata/huggingface/splits", storage.Options{Split: "train"}).Len(); n != 5 {
		t.Errorf("the training split of a DatasetDict has %d rows", n)
	}
}

func TestHuggingFaceConfigSelectsFiles(t *testing.T) {
	card := func(configs string) map[string]string {
		return map[string]string{"README.md": "---\nconfigs: [" + configs + "]\n---\n# Data\n"}
	}
	const files, small = "data/x/a.csv data/y/b.csv sample/train.csv sample/test.csv", ", {config_name: small, data_dir: sample}"
	checkDiscoveryCases(t, []storagetest.DiscoveryCase{
		{Files: files, Texts: card("{config_name: default, data_files: data/*/*}" + small), Rows: "0 1"},
		{Files: files, Texts: card("{config_name: default, data_files: data/*/*}" + small), Split: "*", Rows: "0 1 3 2"},
		{Files: files, Texts: card("{config_name: big, data_dir: data}" + small), Config: "small", Split: "test", Rows: "3"},
		{Files: files, Texts: card("{config_name: big, data_dir: data}" + small), Message: `configs \["big" "small"\]`},
		// "all" selects only the split of that name here, so the error must not suggest it for all splits.
		{Files: files, Texts: card("{config_name: default, data_files: [{split: all, path: data/x/*}, {split: train, path: data/y/*}]}"), Message: `has the splits.*with Options.Split$`},
		{Files: files, Texts: card("{config_name: big, data_dir: data}"), Config: "tiny", Message: `no config "tiny"`},
		{Files: files, Texts: card("{config_name: a, data_files: [{split: one, path: '**/a.csv'}, {split: two, path: [data/y/**]}]}"), Message: `splits \["one" "two"\]`},
		{Files: files, Texts: card("{config_name: a, data_dir: data, chunksize: 5}"), Rows: "0 1", Message: `(?s)\["chunksize"\].*ignored.*2 .csv`},
		{Files: files, Texts: card("{config_name: a, data_files: [{path: x}]}"), Message: "README.md.*line 2"},
		{Files: files, Config: "data", Rows: "0 1"},
	})
	converted := storagetest.DiscoveryCase{Files: "de/train/0.csv en/partial-holdout/0.csv en/train/0.csv"}.CreateDatasets(t)[1] + "@~parquet"
	opts := storage.Options{Cache: t.TempDir(), Split: "holdout", Warn: func(string) {}}
	if _, err := storagetest.ReadFirstColumn(t, converted, opts); err == nil || !strings.Contains(err.Error(), `configs ["de" "en"]`) {
		t.Error(err)
	}
	opts.Config = "en"
	_, err := storagetest.ReadFirstColumn(t, converted, opts)
	advice := regexp.MustCompile(`partial-holdout/ is partial.*open '(.*)' instead`).FindStringSubmatch(fmt.Sprint(err))
	if advice == nil {
		t.Fatalf("got error %v, want one about the partial split", err)
	}
	if rows, err := storagetest.ReadFirstColumn(t, advice[1], storage.Options{Cache: opts.Cache, Split: "*"}); rows != "1" {
		t.Errorf("%s: got rows %q, error %v; want row 1", advice[1], rows, err)
	}
	opts.Split = "train"
	if rows, err := storagetest.ReadFirstColumn(t, converted, opts); rows != "2" {
		t.Errorf("the complete split: got rows %q, error %v; want row 2", rows, err)
	}
}

func TestClassLabelsAreConsistentAcrossSplits(t *testing.T) {
	const insects = "train/ant/0.png train/bee/0.png train/wasp/0.png val/ant/0.png val/wasp/0.png"
	checkDiscoveryCases(t, []storagetest.DiscoveryCase{
		// The error must not suggest "*", which reads the split directories as classes.
		{Files: insects, Message: `has the splits.*\("all" reads all splits\)$`},
		{Files: "val/ant/0.png val/bee/0.png other/ant/0.png other/bee/0.png", Message: "training files alone, open '/other'"},
		{Files: insects, Split: "all", Rows: "0:ant0 3:ant0 1:bee1 2:wasp2 4:wasp2"},
		{Files: insects, Path: "val", Rows: "3:ant0 4:wasp2"},
		{Files: insects, Path: "val*", Rows: "3:ant0 4:wasp2"},
		{Files: insects, Path: "val/*/*.png", Rows: "3:ant0 4:wasp2"},
		{Files: insects, Path: "val", Split: "*", Rows: "3:ant0 4:wasp2"},
		{Files: insects + " val/aphid/0.png", Split: "train", Rows: "0:ant0 1:bee1 2:wasp2"},
		{Files: insects + " val/aphid/0.png test/adder/0.png", Path: "val", Rows: "3:ant0 5:aphid4 4:wasp2", Message: "missing 1 of.*aphid"},
		{Files: insects + " test/0.png", Split: "test", Rows: "5"},
		{Files: "Train2017/x/ant/0.png Train2017/x/bee/0.png Val2017/x/bee/0.png", Split: "val", Rows: "2:bee1"},
		{Files: "Train2017/x/ant/0.png Train2017/x/bee/0.png Val2017/x/bee/0.png", Path: "Val2017", Rows: "2:bee1"},
		{Files: "train/cat/0.png train/dog/0.png", Rows: "0:cat0 1:dog1"},
		{Files: "cat/train/0.png dog/train/0.png dog/test/0.png", Split: "test", Rows: "2:dog1"},
		{Files: "bus/0.png train/0.png", Rows: "0:bus0 1:train1"},
		{Files: "bullet_train/0.png cat/0.png test_tube/0.png", Rows: "0:bullet_train0 1:cat1 2:test_tube2"},
		{Files: "10/0.png 2/0.png", Rows: "0:100 1:21", Message: "10 comes before 2"},
		{Files: "train/0.png train/1.png", Texts: map[string]string{"metadata.csv": "file_name\ntrain/1.png\ntrain/0.png\n"}, Rows: "1 0"},
	})
}

func TestMergedMDSIndexDeterminesShardOrder(t *testing.T) {
	index := func(names ...string) string {
		for i, name := range names {
			names[i] = `{"column_encodings": ["int"], "column_names": ["n"], "column_sizes": [8], "samples": 1, "raw_data": {"bytes": 20, "basename": "` + name + `"}}`
		}
		return `{"shards": [` + strings.Join(names, ",") + `]}`
	}
	texts := map[string]string{"a/index.json": index("0.mds"), "z/index.json": index("0.mds"), "index.json": index("z/0.mds", "a/0.mds")}
	checkDiscoveryCases(t, []storagetest.DiscoveryCase{
		{Files: "a/0.mds z/0.mds", Texts: texts, Rows: "1 0"},
		{Files: "a/0.mds z/0.mds", Texts: texts, Split: "*", Rows: "0 1 0 1"},
		{Files: "a/0.mds z/0.mds z/1.mds", Texts: texts, Rows: "1 0", Message: "z/1.mds: skipping files"},
	})
}

// The log of a Delta table selects its files. Those of Iceberg and Hudi must confirm that all files are live.
func TestDeltaIcebergAndHudiMetadataIsChecked(t *testing.T) {
	const files, added = "k=1/a.parquet k=1/b.parquet", `{"add": {"path": "k%3D1/a.parquet"}}` + "\n" + `{"add": {"path": "k=1/b.parquet"}}`
	const removed = `{"remove": {"path": "k=1/a.parquet"}}`
	delta := func(second string) map[string]string {
		return map[string]string{"_delta_log/00.json": added, "_delta_log/01.json": second}
	}
	type file struct {
		Path string `parquet:"path"`
	}
	type action struct {
		Add *file `parquet:"add"`
	}
	checkpoint := map[string]string{"_delta_log/10.checkpoint.parquet": storagetest.EncodeParquet(t, action{}, action{&file{"k=1/a.parquet"}})}
	iceberg := func(files, deletes int) map[string]string {
		return map[string]string{"metadata/v9.metadata.json": "{}", "metadata/snap.avro": "Obj", "metadata/v10.metadata.json": fmt.Sprintf(
			`{"current-snapshot-id": 7, "snapshots": [{"snapshot-id": 7, "summary": {"total-data-files": "%d", "total-delete-files": "%d"}}]}`, files, deletes)}
	}
	const two = "data/0-01234567-0123-0123-0123-0123456789ab.parquet data/b.parquet"
	hudi := map[string]string{".hoodie/100.commit": "{}", ".hoodie/timeline/200_201.commit": "{}"}
	checkDiscoveryCases(t, []storagetest.DiscoveryCase{
		{Files: files, Texts: delta("{}"), Rows: "0 1"},
		{Files: files, Texts: delta(removed), Rows: "1"},
		{Files: files, Texts: delta(removed), Path: "k=1", Rows: "1"},
		{Files: files, Texts: delta(removed), Path: "**/*.parquet", Rows: "1"},
		{Files: files, Texts: delta(removed), Split: "*", Rows: "0 1"},
		{Files: "k=1/b.parquet", Texts: delta(removed), Rows: "0"},
		{Files: "k=1/b.parquet", Texts: delta("{}"), Message: "missing.*a.parquet"},
		{Files: files, Texts: delta(`{"add": {"path": "k=1/a.parquet", "deletionVector": {}}}` + removed), Message: "deletion vector"},
		{Files: files, Texts: delta(`{"metaData": {"configuration": {"delta.columnMapping.mode": "name"}}}`), Message: "column mapping"},
		{Files: files, Texts: delta(`{"add`), Message: "01.json"},
		{Files: files, Texts: map[string]string{"_delta_log/01.json": added}, Message: "is missing version 0"},
		{Files: "k=1/a.parquet", Texts: checkpoint, Rows: "0"},
		{Files: files, Texts: checkpoint, Rows: "0"},
		{Files: two, Texts: iceberg(2, 0), Rows: "0 1"},
		{Texts: iceberg(0, 0), Message: "without data files"},
		{Files: two, Texts: iceberg(1, 0), Message: "Iceberg"},
		{Files: two, Texts: iceberg(2, 1), Path: "data", Message: "Iceberg.*delete files"},
		{Files: "a_0-1_100.parquet b_0-2_200.parquet", Texts: hudi, Rows: "0 1"},
		{Files: "a_0-1_100.parquet a_0-2_200.parquet", Texts: hudi, Message: "Hudi.*several versions"},
		{Files: "a_0-1_300.parquet", Texts: hudi, Message: "Hudi.*no commit"},
	})
}
