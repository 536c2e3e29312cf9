package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/hubtest"
)

// discoveryCase is a test case for file discovery: a directory tree, the options to open it with, and the expected
// rows and messages.
type discoveryCase struct {
	files         string            // space-separated names; each file has one row, whose value is the file's position in this list
	texts         map[string]string // contents of additional files, by name
	path          string            // path to open, relative to the directory
	split, config string
	rows          string // expected result of readFirstColumn; "" if an error is expected
	message       string // regexp for the warnings and the error; "" if none are expected
}

// encodeParquet returns the content of a Parquet file that contains rows.
func encodeParquet[T any](t *testing.T, rows ...T) string {
	var b bytes.Buffer
	if err := parquet.Write(&b, rows); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// createDatasets writes the test case's files to a local directory and to a mock Hugging Face Hub, and returns the
// paths of both copies.
func (c discoveryCase) createDatasets(t *testing.T) []string {
	dir, hub := slashpath.Join(t.TempDir(), "set"), hubtest.Start(t)
	put := func(name, text string) {
		hub.Put(name, []byte(text))
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(text), 0o666)); err != nil {
			t.Fatal(err)
		}
	}
	for i, name := range strings.Fields(c.files) {
		switch path.Ext(name) {
		case ".png":
			put(name, "\x89PNG\r\n"+string(rune(i)))
		case ".parquet":
			put(name, encodeParquet(t, struct{ N int64 }{int64(i)}))
		case ".mds": // the number of rows, their offsets, and the value
			put(name, "\x01\x00\x00\x00\x0c\x00\x00\x00\x14\x00\x00\x00"+string([]byte{0: byte(i), 7: 0}))
		default:
			put(name, fmt.Sprintf("n\n%d\n", i))
		}
	}
	for name, text := range c.texts {
		put(name, text)
	}
	return []string{dir, "hf://datasets/user/set"}
}

// readFirstColumn opens a dataset, and returns the values in its first column, separated by spaces. An image is
// represented by its file number, followed by its class name and label if it has one, as in "3:ant0".
func readFirstColumn(t *testing.T, name string, opts storage.Options) (string, error) {
	table, err := storage.Open(name, opts)
	if err != nil {
		return "", err
	}
	defer table.Close()
	var rows []string
	for i := range table.Len() {
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{i}})
		if err != nil {
			return "", err
		}
		columns := table.Columns()
		if first := b.Column(columns[0].Name); columns[0].Kind != "image" {
			rows = append(rows, fmt.Sprint(batch.View[int64](first)[0]))
		} else if rows = append(rows, fmt.Sprint(first.Data[6])); len(columns) > 1 && columns[1].Classes != nil {
			label := batch.View[int64](b.Column("label"))[0]
			rows[i] += fmt.Sprint(":", columns[1].Classes[label], label)
		}
		b.Release()
	}
	return strings.Join(rows, " "), nil
}

// checkDiscoveryCases opens each case locally and remotely, and checks the rows and messages. If Open returns a
// SplitError, it also checks that each suggested path selects the same rows as Options.Split.
func checkDiscoveryCases(t *testing.T, cases []discoveryCase) {
	for _, c := range subsampleUnlessLong(t, cases) {
		for _, root := range c.createDatasets(t) {
			messages := ""
			opts := storage.Options{Split: c.split, Config: c.config, Cache: t.TempDir(), Warn: func(s string) { messages += s + "\n" }}
			rows, err := readFirstColumn(t, root+"/"+c.path, opts)
			if err != nil {
				messages += err.Error()
			}
			if rows != c.rows || (messages == "") != (c.message == "") || !regexp.MustCompile(c.message).MatchString(strings.ReplaceAll(messages, root, "")) {
				t.Errorf("%s: %+.200v:\ngot %q and %s", root, c, rows, messages)
			}
			if split, ok := errors.AsType[*storage.SplitError](err); ok {
				for name, path := range split.Splits {
					opts.Split = ""
					got, err := readFirstColumn(t, path, opts)
					opts.Split = name
					if want, _ := readFirstColumn(t, root, opts); got != want || err != nil {
						t.Errorf("%s gives %q, but the split %s %q: %v", path, got, name, want, err)
					}
				}
			}
		}
	}
}

func TestSplitsAreInferredFromFileNames(t *testing.T) {
	const imdb = "train-00000-of-00001.parquet test-00000-of-00001.parquet unsupervised-00000-of-00001.parquet"
	checkDiscoveryCases(t, []discoveryCase{
		{files: imdb, message: `"test" "train" "unsupervised".*'/train\*'.*Options.Split`},
		{files: imdb, split: "unsupervised+train", rows: "2 0"},
		{files: "TrainingSet.csv TestSet.csv", message: "has the splits"},
		{files: "trainset/a.csv valset/a.csv", message: "has the splits"},
		{files: "trainset.csv testset.csv", split: "*", rows: "1 0"},
		{files: "strain.csv latest.csv", rows: "1 0"},
		{files: imdb, split: "all", rows: "0 1 2"},
		{files: imdb, split: "*", rows: "1 0 2"},
		{files: imdb, split: "val", message: `no split "val"`},
		{files: imdb, path: "{train,test}*", rows: "1 0"},
		{files: imdb, path: "*.parquet", split: "all", rows: "1 0 2"},
		{files: imdb, path: "*.parquet", split: "test", rows: "1"},
		{files: "data/train-00000-of-00001.csv data/train_b-00000-of-00001.csv data/val-00000-of-00001.csv", message: `"train" "train_b" "validation"`},
		{files: "train0.csv test0.csv", message: "has the splits"},
		{files: "de/train.csv de/dev.csv en/train.csv", message: "has the splits"},
		{files: "training_data/train.csv training_data/test.csv", message: "has the splits"},
		{files: "train/a.csv test.csv", message: "has the splits"},
		{files: "news_train.csv news_test.csv labels.csv", message: "has the splits"},
		{files: "news.csv news_test.csv", message: "files that belong to no split, such as news.csv.*if these are not held-out data"},
		{files: "train.csv holdout.csv", rows: "0", message: `not read \(1 .csv\)`},
		{files: "train.csv holdout.csv", split: "holdout", rows: "1"},
		{files: "train.parquet test.csv", split: "test", rows: "1"},
		{files: "train_val.csv test.py", rows: "0"},
		{files: "blood-test.csv height.csv", message: "would be read together"},
		{files: "val/a.csv", path: "val", split: "validation", rows: "0"},
		{files: "a.csv x/b.csv x/y/c.csv", path: "**/*.csv", rows: "0 1 2"},
		{files: "x_2.csv x_10.csv", rows: "1 0", message: "x_10.csv comes before /x_2.csv"},
		{files: "a.csv b.xlsx c.XLSX d.xml.bz2 _old/e.csv a.py LICENSE _SUCCESS", rows: "0", message: `^[^\n]*\(2 .xlsx, 1 .csv, 1 .xml.bz2\)[^\n]*\n$`},
	})
	if n := mustOpen(t, "testdata/huggingface/splits", storage.Options{Split: "train"}).Len(); n != 5 {
		t.Errorf("the training split of a DatasetDict has %d rows", n)
	}
}

func TestHuggingFaceConfigSelectsFiles(t *testing.T) {
	card := func(configs string) map[string]string {
		return map[string]string{"README.md": "---\nconfigs: [" + configs + "]\n---\n# Data\n"}
	}
	const files, small = "data/x/a.csv data/y/b.csv sample/train.csv sample/test.csv", ", {config_name: small, data_dir: sample}"
	checkDiscoveryCases(t, []discoveryCase{
		{files: files, texts: card("{config_name: default, data_files: data/*/*}" + small), rows: "0 1"},
		{files: files, texts: card("{config_name: default, data_files: data/*/*}" + small), split: "*", rows: "0 1 3 2"},
		{files: files, texts: card("{config_name: big, data_dir: data}" + small), config: "small", split: "test", rows: "3"},
		{files: files, texts: card("{config_name: big, data_dir: data}" + small), message: `configs \["big" "small"\]`},
		// "all" selects only the split of that name here, so the error must not suggest it for all splits.
		{files: files, texts: card("{config_name: default, data_files: [{split: all, path: data/x/*}, {split: train, path: data/y/*}]}"), message: `has the splits.*with Options.Split$`},
		{files: files, texts: card("{config_name: big, data_dir: data}"), config: "tiny", message: `no config "tiny"`},
		{files: files, texts: card("{config_name: a, data_files: [{split: one, path: '**/a.csv'}, {split: two, path: [data/y/**]}]}"), message: `splits \["one" "two"\]`},
		{files: files, texts: card("{config_name: a, data_dir: data, chunksize: 5}"), rows: "0 1", message: `(?s)\["chunksize"\].*ignored.*2 .csv`},
		{files: files, texts: card("{config_name: a, data_files: [{path: x}]}"), message: "README.md.*line 2"},
		{files: files, config: "data", rows: "0 1"},
	})
	converted := discoveryCase{files: "de/train/0.csv en/partial-holdout/0.csv en/train/0.csv"}.createDatasets(t)[1] + "@~parquet"
	opts := storage.Options{Cache: t.TempDir(), Split: "holdout", Warn: func(string) {}}
	if _, err := readFirstColumn(t, converted, opts); err == nil || !strings.Contains(err.Error(), `configs ["de" "en"]`) {
		t.Error(err)
	}
	opts.Config = "en"
	_, err := readFirstColumn(t, converted, opts)
	advice := regexp.MustCompile(`partial-holdout/ is partial.*open '(.*)' instead`).FindStringSubmatch(fmt.Sprint(err))
	if advice == nil {
		t.Fatalf("got error %v, want one about the partial split", err)
	}
	if rows, err := readFirstColumn(t, advice[1], storage.Options{Cache: opts.Cache, Split: "*"}); rows != "1" {
		t.Errorf("%s: got rows %q, error %v; want row 1", advice[1], rows, err)
	}
	opts.Split = "train"
	if rows, err := readFirstColumn(t, converted, opts); rows != "2" {
		t.Errorf("the complete split: got rows %q, error %v; want row 2", rows, err)
	}
}

func TestClassLabelsAreConsistentAcrossSplits(t *testing.T) {
	const insects = "train/ant/0.png train/bee/0.png train/wasp/0.png val/ant/0.png val/wasp/0.png"
	checkDiscoveryCases(t, []discoveryCase{
		// The error must not suggest "*", which reads the split directories as classes.
		{files: insects, message: `has the splits.*\("all" reads all splits\)$`},
		{files: "val/ant/0.png val/bee/0.png other/ant/0.png other/bee/0.png", message: "training files alone, open '/other'"},
		{files: insects, split: "all", rows: "0:ant0 3:ant0 1:bee1 2:wasp2 4:wasp2"},
		{files: insects, path: "val", rows: "3:ant0 4:wasp2"},
		{files: insects, path: "val*", rows: "3:ant0 4:wasp2"},
		{files: insects, path: "val/*/*.png", rows: "3:ant0 4:wasp2"},
		{files: insects, path: "val", split: "*", rows: "3:ant0 4:wasp2"},
		{files: insects + " val/aphid/0.png", split: "train", rows: "0:ant0 1:bee1 2:wasp2"},
		{files: insects + " val/aphid/0.png test/adder/0.png", path: "val", rows: "3:ant0 5:aphid4 4:wasp2", message: "missing 1 of.*aphid"},
		{files: insects + " test/0.png", split: "test", rows: "5"},
		{files: "Train2017/x/ant/0.png Train2017/x/bee/0.png Val2017/x/bee/0.png", split: "val", rows: "2:bee1"},
		{files: "Train2017/x/ant/0.png Train2017/x/bee/0.png Val2017/x/bee/0.png", path: "Val2017", rows: "2:bee1"},
		{files: "train/cat/0.png train/dog/0.png", rows: "0:cat0 1:dog1"},
		{files: "cat/train/0.png dog/train/0.png dog/test/0.png", split: "test", rows: "2:dog1"},
		{files: "bus/0.png train/0.png", rows: "0:bus0 1:train1"},
		{files: "bullet_train/0.png cat/0.png test_tube/0.png", rows: "0:bullet_train0 1:cat1 2:test_tube2"},
		{files: "10/0.png 2/0.png", rows: "0:100 1:21", message: "10 comes before 2"},
		{files: "train/0.png train/1.png", texts: map[string]string{"metadata.csv": "file_name\ntrain/1.png\ntrain/0.png\n"}, rows: "1 0"},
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
	checkDiscoveryCases(t, []discoveryCase{
		{files: "a/0.mds z/0.mds", texts: texts, rows: "1 0"},
		{files: "a/0.mds z/0.mds", texts: texts, split: "*", rows: "0 1 0 1"},
		{files: "a/0.mds z/0.mds z/1.mds", texts: texts, rows: "1 0", message: "z/1.mds: skipping files"},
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
	checkpoint := map[string]string{"_delta_log/10.checkpoint.parquet": encodeParquet(t, action{}, action{&file{"k=1/a.parquet"}})}
	iceberg := func(files, deletes int) map[string]string {
		return map[string]string{"metadata/v9.metadata.json": "{}", "metadata/snap.avro": "Obj", "metadata/v10.metadata.json": fmt.Sprintf(
			`{"current-snapshot-id": 7, "snapshots": [{"snapshot-id": 7, "summary": {"total-data-files": "%d", "total-delete-files": "%d"}}]}`, files, deletes)}
	}
	const two = "data/0-01234567-0123-0123-0123-0123456789ab.parquet data/b.parquet"
	hudi := map[string]string{".hoodie/100.commit": "{}", ".hoodie/timeline/200_201.commit": "{}"}
	checkDiscoveryCases(t, []discoveryCase{
		{files: files, texts: delta("{}"), rows: "0 1"},
		{files: files, texts: delta(removed), rows: "1"},
		{files: files, texts: delta(removed), path: "k=1", rows: "1"},
		{files: files, texts: delta(removed), path: "**/*.parquet", rows: "1"},
		{files: files, texts: delta(removed), split: "*", rows: "0 1"},
		{files: "k=1/b.parquet", texts: delta(removed), rows: "0"},
		{files: "k=1/b.parquet", texts: delta("{}"), message: "missing.*a.parquet"},
		{files: files, texts: delta(`{"add": {"path": "k=1/a.parquet", "deletionVector": {}}}` + removed), message: "deletion vector"},
		{files: files, texts: delta(`{"metaData": {"configuration": {"delta.columnMapping.mode": "name"}}}`), message: "column mapping"},
		{files: files, texts: delta(`{"add`), message: "01.json"},
		{files: files, texts: map[string]string{"_delta_log/01.json": added}, message: "is missing version 0"},
		{files: "k=1/a.parquet", texts: checkpoint, rows: "0"},
		{files: files, texts: checkpoint, rows: "0"},
		{files: two, texts: iceberg(2, 0), rows: "0 1"},
		{texts: iceberg(0, 0), message: "without data files"},
		{files: two, texts: iceberg(1, 0), message: "Iceberg"},
		{files: two, texts: iceberg(2, 1), path: "data", message: "Iceberg.*delete files"},
		{files: "a_0-1_100.parquet b_0-2_200.parquet", texts: hudi, rows: "0 1"},
		{files: "a_0-1_100.parquet a_0-2_200.parquet", texts: hudi, message: "Hudi.*several versions"},
		{files: "a_0-1_300.parquet", texts: hudi, message: "Hudi.*no commit"},
	})
}
