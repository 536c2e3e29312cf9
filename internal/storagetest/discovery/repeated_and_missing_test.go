package discovery_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// refusalOf checks that a table, a stream and an index of path all fail with an error that matches want. It returns
// that error's text.
func refusalOf(t *testing.T, path string, opts storage.Options, want string) (message string) {
	t.Helper()
	opts.Context, opts.Cache, opts.Warn = t.Context(), t.TempDir(), func(string) {}
	_, indexErr := storage.WriteIndex(path, filepath.Join(t.TempDir(), "data.index"), storage.IndexOptions{Options: opts})
	_, streamErr := storagetest.RowCounters["stream"](path, opts)
	_, tableErr := storagetest.RowCounters["table"](path, opts)
	for _, err := range []error{indexErr, streamErr, tableErr} {
		if message = fmt.Sprint(err); err == nil || !regexp.MustCompile(want).MatchString(message) {
			t.Fatalf("%s: got the error %v, want one that matches %q", path, err, want)
		}
	}
	return message
}

// expectRowCount checks that path has the given number of rows, and causes no warning.
func expectRowCount(t *testing.T, path string, opts storage.Options, want int) {
	t.Helper()
	if rows, warnings, err := storagetest.ReadAllWithWarnings(t, path, opts); rows != want || warnings != nil || err != nil {
		t.Errorf("%s: got %d rows, %q and %v; want %d rows", path, rows, warnings, err, want)
	}
}

var exactlyTheseFiles = storage.Options{Split: "*"}

func TestClutterIsSkippedUnlessNamed(t *testing.T) {
	pets := storagetest.Photos("cat", "dog")
	want, _ := storagetest.ReadLabeled(t, storagetest.InDirectory(t, pets))
	for _, name := range []string{"$RECYCLE.BIN/S-1/a.jpg", "cat/@eaDir/0.jpg/small.jpg", "#recycle/a.jpg", "dog/~$0.jpg"} {
		if got, message := storagetest.ReadLabeled(t, storagetest.InDirectory(t, pets.With(name, storagetest.FakeJPEG("")))); fmt.Sprint(got) != fmt.Sprint(want) || message != "" {
			t.Errorf("with %s: got %q and %q, want %q", name, got, message, want)
		}
	}
	dir := storagetest.InDirectory(t, storagetest.Tree{"a.txt": "1\n", "readme.txt": "2\n3\n", "#recycle/b.txt": "4\n5\n6\n7\n"})
	for _, root := range []string{dir, startMockBucket(t, dir, asStored).url} {
		root = strings.TrimSuffix(root, "/")
		for pattern, rows := range map[string]int{"": 1, "*": 1, "**/*.txt": 1, "readme.txt": 2, "#recycle/": 4, "#rec*/*.txt": 4} {
			expectRowCount(t, root+"/"+pattern, storage.Options{}, rows)
		}
		expectRowCount(t, root+"/", exactlyTheseFiles, 1)
	}
	expectRowCount(t, storagetest.InDirectory(t, storagetest.Photos("!", "~")), storage.Options{}, 4)
	expectRowCount(t, storagetest.InDirectory(t, storagetest.Tree{"license.jpg": storagetest.FakeJPEG(""), "license.txt": "a plate"}), storage.Options{Columns: []string{"text"}}, 1)
}

func TestTokenizerBesideTheDataIsSkipped(t *testing.T) {
	tokenizer := storagetest.Tree{"tokenizer.json": "{\n\"a\": 1\n}", "tokenizer_config.json": "{\n\"b\": 1\n}", "vocab.txt": "x\ny\nz\n"}
	for name, content := range map[string]string{"data.json": `[{"n": 1}, {"n": 2}]`, "data.jsonl": twoLines, "data.txt": "a\nb\n", "data.csv": "n\n1\n2\n"} {
		dir := storagetest.InDirectory(t, tokenizer.With(name, content))
		for path, opts := range map[string]storage.Options{dir: {}, dir + "/*": exactlyTheseFiles} {
			if rows, _, err := storagetest.ReadAllWithWarnings(t, path, opts); rows != 2 || err != nil {
				t.Errorf("%s with %s: got %d rows and %v, want 2 rows", path, name, rows, err)
			}
		}
	}
	onlyMetadata := storagetest.InDirectory(t, storagetest.Tree{"zarr.json": "{\n\"a\": 1\n}"}) + "/*.json"
	refusalOf(t, onlyMetadata, storage.Options{}, "belong to a Zarr store")
	expectRowCount(t, onlyMetadata, exactlyTheseFiles, 1)
}

// Each dataset is refused. Whichever advice the user follows, the rows are read once.
func TestCopiesAreRefused(t *testing.T) {
	lines := func(names string) storagetest.Tree { return storagetest.FilesWithContent(t, twoLines, names) }
	twice := func(files storagetest.Tree, original, copy string) storagetest.Tree {
		both := storagetest.Tree{}
		for name, content := range files {
			both[original+name], both[copy+name] = content, content
		}
		return both
	}
	classes := storagetest.Tree(distinctImages(1, "healthy", "infected"))
	const labels = "file_name,n\n0.jpg,0\n1.jpg,1\n"
	for name, c := range map[string]struct {
		files storagetest.Tree
		split string
		rows  int
	}{
		"Chrome":             {lines("a.jsonl").With("a (1).jsonl", twoLines), "", 2},
		"Safari":             {lines("a.jsonl a-2.jsonl"), "", 2},
		"Finder":             {lines("a.jsonl").With("a copy.jsonl", twoLines), "", 2},
		"by hand":            {lines("a.jsonl a_backup.jsonl"), "", 2},
		"no original":        {storagetest.Tree{"a (1).jsonl": twoLines, "a (2).jsonl": twoLines}, "", 2},
		"unpacked":           {lines("0.jsonl 0.jsonl.zst 1.jsonl.zst"), "", 4},
		"two compressions":   {lines("0.jsonl.gz 0.jsonl.zst 1.jsonl 2.jsonl.gz"), "", 6},
		"two extensions":     {lines("0.json 0.jsonl"), "", 2},
		"unpacked below":     {lines("a.jsonl.gz unpacked/a.jsonl"), "", 2},
		"in one split":       {lines("train.jsonl train.jsonl.gz test.jsonl.gz"), "train", 2},
		"backup":             {lines("raw/a.jsonl backup/a.jsonl"), "", 2},
		"partitions twice":   {twice(lines("day=1/a.jsonl day=2/a.jsonl"), "", "sales/"), "", 4},
		"nested classes":     {twice(classes, "", "cells/"), "", 6},
		"equal sizes":        {twice(distinctImages(0, "healthy", "infected"), "", "archive/cells/"), "", 6},
		"side by side":       {twice(classes, "leaves/", "plants/"), "", 6},
		"copied class":       {twice(storagetest.Photos("x"), "oak/", "oak - Copy/"), "", 2},
		"copied dataset":     {twice(classes, "pets/", "pets (1)/"), "", 6},
		"nested splits":      {twice(distinctImages(1, "train/a", "train/b", "test/a"), "", "scans/"), "train", 6},
		"with metadata.csv":  {twice(storagetest.Tree{"0.jpg": storagetest.FakeJPEG("0"), "1.jpg": storagetest.FakeJPEG("1"), "metadata.csv": labels}, "", "again/"), "", 2},
		"one of other files": {storagetest.Tree{"a.csv": "x\n1\n", "b.csv": "x\n2\n", "c.csv": "x\n3\n", "old/b.csv": "x\n2\n"}, "", 3},
	} {
		t.Run(name, func(t *testing.T) {
			dir, opts := filepath.ToSlash(storagetest.InDirectory(t, c.files)), storage.Options{Split: c.split}
			message := refusalOf(t, dir, opts, "is a copy of")
			opening := regexp.MustCompile(`; open '(.*?)' \(\d+ of the \d+ files\) instead`).FindStringSubmatch(message)
			if opening != nil {
				expectRowCount(t, opening[1], opts, c.rows)
			}
			if opening == nil || strings.Contains(message, "remove ") {
				if err := os.RemoveAll(storagetest.Quoted(t, `remove (.*?) from the dataset`, message)); err != nil {
					t.Fatal(err)
				}
				expectRowCount(t, dir, opts, c.rows)
			}
		})
	}
}

func TestCopiesAreReadOnRequest(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Tree{"a.csv": "x\n1\n", "new/a.csv": "x\n1\n", "new/b.csv": "x\n2\n"})
	refusalOf(t, dir, storage.Options{SkipBad: 9}, "keep only one copy of each file")
	refusalOf(t, startMockBucket(t, dir, asStored).url, storage.Options{}, "new/a.csv is a copy of")
	expectRowCount(t, dir, exactlyTheseFiles, 3)
	expectRowCount(t, dir+"/{a,new/a}.csv", storage.Options{}, 2)
}

func TestSimilarFilesAreNotCopies(t *testing.T) {
	lines := func(names string) storagetest.Tree { return storagetest.FilesWithContent(t, twoLines, names) }
	type row struct {
		N int64 `parquet:"n"`
	}
	pets, noRows := storagetest.Photos("cat", "dog"), storagetest.EncodeParquet[row](t)
	const labels = "file_name,n\n0.jpg,0\n1.jpg,1\n"
	for name, c := range map[string]struct {
		files storagetest.Tree
		rows  int
	}{
		"numbered shards": {lines("a.jsonl a-00000.jsonl a-00001.jsonl part-1.jsonl part-2.jsonl"), 10},
		"partitions":      {lines("day=1/a.jsonl day=1-2/a.jsonl.gz"), 4},
		"dates":           {lines("2024/a.jsonl 2025/a.jsonl"), 4},
		"other contents":  {lines("a.jsonl.gz").With("a.jsonl", `{"n": 3}`), 3},
		"only headers":    {storagetest.Tree{"0.csv": "x,y\n1,2\n", "a.csv": "x,y\n", "a (1).csv": "x,y\n"}, 1},
		"no row groups":   {storagetest.Tree{"0.parquet": storagetest.EncodeParquet(t, row{1}), "a.parquet": noRows, "late/a.parquet": noRows}, 1},
		"one photo":       {pets.With("cat/0 copy.jpg", pets["cat/0.jpg"], "dog/young/0.jpg", pets["dog/0.jpg"]), 6},
		"equal labels":    {storagetest.Photos("a", "a/more").With("a/metadata.csv", labels, "a/more/metadata.csv", labels), 4},
	} {
		t.Run(name, func(t *testing.T) { expectRowCount(t, storagetest.InDirectory(t, c.files), storage.Options{}, c.rows) })
	}
}

func TestMissingOrStaleShardsAreRefused(t *testing.T) {
	partial, twoExports := "a-00000-of-00005.jsonl a-00001-of-00005.jsonl a-00003-of-00005.jsonl", "a-0-of-1.jsonl a-0-of-2.jsonl a-1-of-2.jsonl"
	const gaps = `/a-\*-of-00005.jsonl: the dataset is incomplete: only 3 of 5 shards were found, and these numbers are missing: 2, 4; download`
	for _, c := range []struct {
		names, path, want string
		rows              int
	}{
		{partial, "", gaps, 6},
		{partial, "*.jsonl", gaps, 6},
		{partial, "**/a-*", gaps, 6},
		{partial, "a-0000[0-2]-*", "missing: 2;", 4},
		{"a.1of3.jsonl.gz a.3of3.jsonl.gz", "", "missing: 2;", 4},
		{"a-1-of-3.jsonl a-2-of-3.jsonl", "", `missing: 0 \(or 3 if they start at 1\);`, 4},
		{"a-000-of-100.jsonl", "", "1 of 100 .* 1, 2, 3, 4, 5, and more;", 2},
		{"a.jsonl-00000-of-00002", "", `a.jsonl-\*-of-00002: .* missing: 1;`, 2},
		{"a-0-of-2.jsonl a-1-of-2.jsonl.part", "*.jsonl", "missing: 1;", 2},
		{"de/a-0-of-2.jsonl en/a-0-of-2.jsonl en/a-1-of-2.jsonl", "", "/de/a-.* missing: 1;", 6},
		{twoExports, "", "2 different totals", 6},
		{"a-0-of-1-0123456789abcdef.jsonl a-0-of-1-fedcba9876543210.jsonl", "", "same shard number", 4},
		{"a-0-of-1.jsonl a-00-of-01.jsonl", "", "same shard number", 4},
		{"a-0-of-1.jsonl a-2-of-1.jsonl", "", "exceeds the total of 1", 4},
		{"a-0-of-3.jsonl a-1-of-3.jsonl a-3-of-3.jsonl", "", "cannot include both shard numbers", 6},
	} {
		path := storagetest.InDirectory(t, storagetest.FilesWithContent(t, twoLines, c.names)) + "/" + c.path
		refusalOf(t, path, storage.Options{SkipBad: 9}, c.want)
		storagetest.CheckWarning(t, path, exactlyTheseFiles, c.rows, "")
	}
	message := refusalOf(t, storagetest.InDirectory(t, storagetest.FilesWithContent(t, twoLines, twoExports)), storage.Options{}, "open one of these patterns")
	expectRowCount(t, storagetest.Quoted(t, `2 matching '(.*?)'`, message), storage.Options{}, 4)

	card := storagetest.Tree(storagetest.FilesWithContent(t, twoLines, partial)).With("README.md", "---\nconfigs:\n- config_name: small\n  data_files: 'a-*'\n---\n")
	refusalOf(t, storagetest.InDirectory(t, card), storage.Options{}, gaps)
}

// The advice for a partial download must not add the test split to the training rows.
func TestPartialSplitIsReadWithoutOtherSplits(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.FilesWithContent(t, twoLines, "train-0-of-3.jsonl train-1-of-3.jsonl test-0-of-1.jsonl"))
	message := refusalOf(t, dir, storage.Options{Split: "train"}, "missing: 2;")
	expectRowCount(t, storagetest.Quoted(t, `open '(.*?)' instead`, message), exactlyTheseFiles, 4)
	expectRowCount(t, dir, storage.Options{Split: "test"}, 2)
}

func TestAbsentFilesAreRefused(t *testing.T) {
	type row struct {
		N int64 `parquet:"n"`
	}
	const table = "x\n1\n"
	gzipped, parquet := storagetest.CompressByExtension(t, ".gz", table), storagetest.EncodeParquet(t, row{1})
	for _, c := range []struct{ extension, content, trace, traceContent, want string }{
		{".csv", table, ".b.csv.icloud", "x", "b.csv.icloud is a placeholder"},
		{".csv", table, "b.csv.nextcloud", "x", "b.csv.nextcloud is a placeholder"},
		{".csv", table, "b.csv.dvc", dvcFile("b.csv"), "b.csv is missing.*run dvc pull"},
		{".csv.gz", gzipped, "b.csv.gz", "", "b.csv.gz has 0 bytes"},
		{".parquet", parquet, "b.parquet", "", "b.parquet has 0 bytes"},
	} {
		dir := storagetest.InDirectory(t, storagetest.Tree{"train/a" + c.extension: c.content, "train/" + c.trace: c.traceContent, "test/a" + c.extension: c.content})
		refusalOf(t, startMockBucket(t, dir, asStored).url, storage.Options{Split: "train"}, c.want)
		message := refusalOf(t, dir, storage.Options{Split: "train"}, c.want)
		expectRowCount(t, storagetest.Quoted(t, `open '(.*?)' instead`, message), exactlyTheseFiles, 1)
		expectRowCount(t, dir, storage.Options{Split: "test"}, 1)
		expectRowCount(t, storagetest.WriteFiles(t, dir, storagetest.Tree{"train/b" + c.extension: c.content}), storage.Options{Split: "train"}, 2)
	}
	refusalOf(t, storagetest.InDirectory(t, storagetest.Photos("cat").With("dog/.0.png.icloud", "x")), storage.Options{}, "placeholder")
	refusalOf(t, storagetest.InDirectory(t, storagetest.Tree{"a.csv": table, "2026.dvc": dvcFile("2026")}), storage.Options{SkipBad: 9}, "2026 is missing")
	refusalOf(t, storagetest.InDirectory(t, storagetest.Tree{"a.csv.dvc": dvcFile("a.csv")}), storage.Options{}, "run dvc pull")
	expectRowCount(t, storagetest.InDirectory(t, storagetest.Photos("cat").With(".paper.pdf.icloud", "x", "models.dvc", dvcFile("models"))), storage.Options{}, 2)
}

func TestKeysWithTwoSlashesAreRefused(t *testing.T) {
	bucket := new(testserver.Bucket)
	testserver.StartS3(t, bucket)
	for _, key := range []string{"train/a.csv", "train//b.csv", "test/a.csv", "test//notes.pdf"} {
		bucket.Put(key, []byte("key\n"+key+"\n"))
	}
	root := "s3://" + bucket.Name + "/"
	message := refusalOf(t, root, storage.Options{Split: "train"}, "train//b.csv is skipped")
	expectRowCount(t, storagetest.Quoted(t, `open '(.*?)' instead`, message), exactlyTheseFiles, 1)
	expectRowCount(t, root, storage.Options{Split: "test"}, 1)
	bucket.Delete("train//b.csv")
	bucket.Put("train/b.csv", []byte("key\nrenamed\n"))
	expectRowCount(t, root, storage.Options{Split: "train"}, 2)
}
