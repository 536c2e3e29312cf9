package shards_test

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"encoding/binary"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// readAndListen reads all rows. It returns their number, the warnings, and the error.
func readAndListen(t *testing.T, path string, opts shards.Options) (rows int, warnings []string, err error) {
	var mu sync.Mutex
	opts.Warn = func(message string) {
		mu.Lock()
		defer mu.Unlock()
		warnings = append(warnings, message)
	}
	if opts.Cache == "" {
		opts.Cache = t.TempDir()
	}
	table, err := shards.Open(path, opts)
	if err != nil {
		return 0, warnings, err
	}
	defer table.Close()
	b, err := table.Read(t.Context(), all(table))
	if err == nil {
		b.Release()
	}
	return table.Len(), warnings, err
}

// checkWarning expects one warning with a text, or none if that is "": from a cold cache, a warm
// one, and an index.
func checkWarning(t *testing.T, path string, opts shards.Options, rows int, want string) {
	t.Helper()
	index := writeIndex(t, path, filepath.Join(t.TempDir(), "data.index"), opts)
	opts.Cache = t.TempDir()
	for _, path := range []string{path, path, index, index} {
		got, warnings, err := readAndListen(t, path, opts)
		if err != nil || got != rows || len(warnings) != min(1, len(want)) || !strings.Contains(strings.Join(warnings, ""), want) {
			t.Errorf("%s: got %d rows, %q and %v; want %d and %q", path, got, warnings, err, rows, want)
			return
		}
	}
}

// lines returns 30 lines, in which # is the number of the line, and each {a/b} goes through its words.
func lines(pattern string) (text string) {
	for i := range 30 {
		line := strings.ReplaceAll(pattern, "#", fmt.Sprint(i+11))
		for strings.Contains(line, "{") {
			before, rest, _ := strings.Cut(line, "{")
			choice, after, _ := strings.Cut(rest, "}")
			words := strings.Split(choice, "/")
			line = before + words[i%len(words)] + after
		}
		text += line + "\n"
	}
	return text
}

func TestMissingHeader(t *testing.T) {
	const names = "{Ana/Ben/Cem/Dov/Eli/Fay/Gus}{berg/dal/ez/ford/gaard}"
	for _, c := range thinned([]struct{ header, row string }{
		{"path|text", "wavs/clip-0#.wav|The bell rang # times, and stopped."},
		{"clip|spoken|normalized", "LJ001-00#|printing in the sense of " + names + "|printing in the sense of " + names},
		{"photo,animal", names + ".jpg,{cat/dog}"},
		{"photo,mask", "images/" + names + ".jpg,masks/" + names + ".png"},
		{"kind\tsms", "{ham/spam}\tcall " + names},
		{"en\tde", names + " is at home.\t" + names + " ist zu Hause."},
		{"eng\tfra", "{Go./Run!/I saw him there./We left.}\t{Va !/Cours !/Je l'ai vu.}"},
		{"Q,A", "Who is " + names + "?," + names},
		{"cap,odor,edible", "{x/b/s},{n/a},{e/p/p}"},
		{"day,city", "2020-01-#," + names},
		{"link,alt", "https://example.org/" + names + "," + names},
		{"uid,who", "5f3a9c#be," + names},
		{"mood,line", "{好/坏},今天的天气非常好我们一起去公园散步吧" + names},
		{"a,b,c,d", "#,{?/1/2/3},0.5,70"},
		{"a,b,c", "#,{?/?/?/3},0.5"},
		{"a,b", "{-/1/2/3},#.5"},
		{"make,doors,price", "{audi/bmw/fiat},{?/2/4/4},#00"},
		{"pet,x1,x2", "{cat/dog},{1/5/3},{2/7/9}"},
		{"pet,acres", `{cat/dog},{"1,250"/3/4}`},
		{"size,doors", "#,{5more/2/3/4}"},
		{"sentence", "We met " + names + " there."},
		{"file", names + ".wav"},
	}) {
		t.Run(c.header, func(t *testing.T) {
			dir := putFiles(t, t.TempDir(), map[string]string{"with.csv": c.header + "\n" + lines(c.row), "without.csv": lines(c.row)})
			for name, want := range map[string]int{"with.csv": 0, "without.csv": 1} {
				rows, warnings, err := readAndListen(t, filepath.Join(dir, name), shards.Options{})
				warnings = slices.DeleteFunc(warnings, func(s string) bool { return !strings.Contains(s, "looks like a row of data") })
				if err != nil || rows != 30-want || len(warnings) != want {
					t.Errorf("%s: %d rows, %q, %v", name, rows, warnings, err)
				}
			}
		})
	}
	list := filepath.Join(putFiles(t, t.TempDir(), map[string]string{"list.txt": lines("wavs/#.wav|It rang # times.")}), "list.txt")
	checkWarning(t, list, shards.Options{}, 29, "line 1: it is read as the header, but looks like a row of data: set header=none")
	checkWarning(t, list, shards.Options{CSV: map[string]string{"header": "none"}}, 30, "")
	checkWarning(t, list, shards.Options{CSV: map[string]string{"header": "0"}}, 29, "")
}

// Making the index is the time to give another setting.
func TestIndexingWarnsOfMissingHeader(t *testing.T) {
	dir := putFiles(t, t.TempDir(), map[string]string{"list.csv": lines("wavs/#.wav|It rang # times.")})
	var warnings []string
	opts := shards.Options{Cache: t.TempDir(), Warn: func(message string) { warnings = append(warnings, message) }}
	_, err := shards.WriteIndex(dir, filepath.Join(t.TempDir(), "list.index"), shards.IndexOptions{Options: opts})
	if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], "looks like a row of data") {
		t.Errorf("%q, %v", warnings, err)
	}
}

func TestHeadersThatResembleData(t *testing.T) {
	for header, row := range map[string]string{
		"text,spam":                   "call me at #,{spam/ham}",
		"word,translation":            "{word/w#/x#/y#/z#/v#},t#",
		"item1,item2":                 "item#,item{1/2/3}#",
		"sentence1,sentence2":         "It is # now.,It was # then.",
		"country,2019,2020":           "{Peru/Mali},#,#.5",
		",0,1":                        "#,#.5,#",
		",400.5,410.5":                "s#,#.5,#",
		"region,NA,EU":                "{north/south},#,#",
		"gene,2020-01-01,2020-01-02":  "g#,#,#",
		"No.,Abbr.":                   "N#.,Dr#.",
		"user.name,user.city":         "{ann/bob}#,{Oslo/Rome}",
		"Sepal.Kind,Petal.Kind":       "{wide/slim},{long/short}",
		"What do you like best?,Why?": "I like # of them.,They are # years old.",
		"gene,Na":                     "g#,#.5",
		"Unknown,b":                   "#,#.5",
		"smoker,age":                  "{smoker/never},#",
		"Timestamp,Please tell us what you think of our new shop": "2020-01-# 10:00,the shop is fine and has # doors",
	} {
		dir := putFiles(t, t.TempDir(), map[string]string{"a.csv": header + "\n" + lines(row)})
		rows, warnings, err := readAndListen(t, dir, shards.Options{})
		if rows != 30 || warnings != nil || err != nil {
			t.Errorf("%s: %d rows, %q, %v", header, rows, warnings, err)
		}
	}
}

var lfsPointer = "version https://git-lfs.github.com/spec/v1\noid sha256:" + strings.Repeat("7c", 32) + "\nsize 90210\n"

func checkPointer(t *testing.T, path, name string, opts shards.Options) {
	t.Helper()
	_, _, err := readAndListen(t, path, opts)
	if err == nil || !strings.Contains(err.Error(), "git lfs pull") || !strings.Contains(err.Error(), filepath.Base(name)) {
		t.Errorf("%s, with the pointer %s: %v", path, name, err)
	}
}

func TestOnlyLFSPointers(t *testing.T) {
	for _, name := range strings.Fields(`a.csv a.tsv.gz a.txt a.json a.jsonl a.jsonl.zst a.parquet a.arrow a.feather a.tar a.tgz a.npy a.npz
		train.bin a.tfrecord a-images-idx3-ubyte.gz a.zip a.jpg a.tga a.wav a.mp4 a.index a.unknown`) {
		dir := putFiles(t, t.TempDir(), map[string]string{name: lfsPointer, "README.md": "# Data"})
		for _, path := range []string{dir, filepath.Join(dir, name), newWatchedStore(t, dir).url + name} {
			checkPointer(t, path, name, shards.Options{})
		}
		said := ""
		_, err := shards.Verify(dir, nil, func(p shards.Problem) { said += p.String() })
		if !strings.Contains(fmt.Sprint(said, err), "git lfs pull") {
			t.Errorf("verifying %s: %s, %v", name, said, err)
		}
	}
	windows := putFiles(t, t.TempDir(), map[string]string{"a.csv": strings.ReplaceAll(lfsPointer, "\n", "\r\n")})
	checkPointer(t, windows, "a.csv", shards.Options{})
	prose := putFiles(t, t.TempDir(), map[string]string{"a.txt": lfsPointer + "That is a pointer.\n"})
	checkWarning(t, prose, shards.Options{}, 4, "")
}

// filesBelow returns the paths of the files in a directory.
func filesBelow(t *testing.T, dir string) (names []string) {
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			names = append(names, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func TestSomeLFSPointers(t *testing.T) {
	dirs := []string{
		ragged(20).write(t, 7, 3),
		writeMedia(t, map[string]string{"yes/1.wav": "", "yes/1.txt": "yes", "no/2.wav": "", "no/2.txt": "no"}),
		writeMedia(t, map[string]string{"1.wav": "", "2.wav": "", "metadata.csv": "file_name\n1.wav\n2.wav\n"}),
		putFiles(t, t.TempDir(), numberedFiles(t, ".parquet", 2)),
	}
	for _, name := range []string{"csv", "jsonl", "npy", "idx", "images", "webdataset", "mds/zstd"} {
		dirs = append(dirs, filepath.Join("internal/format/testdata", name))
	}
	for _, original := range dirs {
		for _, name := range filesBelow(t, original) {
			if name == ".lengths" { // only packing reads it
				continue
			}
			dir := putFiles(t, copyOfDir(t, original), map[string]string{name: lfsPointer})
			opts := shards.Options{Nulls: true}
			checkPointer(t, dir, name, opts)
			checkPointer(t, newBucket(t, dir, asStored).url, name, opts)
		}
	}
}

func TestLFSPointerAmongSmallFiles(t *testing.T) {
	files := map[string]string{"1.wav": lfsPointer}
	for i := range 100 {
		files[fmt.Sprintf("0%d.wav", i)] = strings.Repeat("x", len(lfsPointer))
	}
	checkPointer(t, putFiles(t, t.TempDir(), files), "1.wav", shards.Options{})
	checkPointer(t, zipOf(t, files), "1.wav", shards.Options{})
}

// Users may pull only the files that they read.
func TestLFSPointersBesideData(t *testing.T) {
	dir := putFiles(t, t.TempDir(), map[string]string{"a.csv": "x\n1\n", "a.parquet": lfsPointer})
	rows, warnings, err := readAndListen(t, dir, shards.Options{})
	if rows != 1 || err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], "git lfs pull") {
		t.Errorf("%d rows, %q, %v", rows, warnings, err)
	}
	dir = putFiles(t, t.TempDir(), map[string]string{"train.csv": "x\n1\n", "test.csv": lfsPointer})
	checkWarning(t, dir, shards.Options{Split: "train"}, 1, "")
}

func zipOf(t *testing.T, files map[string]string) string {
	var archive bytes.Buffer
	z := zip.NewWriter(&archive)
	err := z.AddFS(os.DirFS(writeMedia(t, files)))
	if err != nil {
		t.Fatal(err)
	}
	z.Close()
	return filepath.Join(putFiles(t, t.TempDir(), map[string]string{"all.zip": archive.String()}), "all.zip")
}

func zstdOf(t *testing.T, content []byte) []byte {
	z, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	return z.EncodeAll(content, nil)
}

// pzstd puts a skippable frame with its size before each frame.
func TestZstdSkippableFrames(t *testing.T) {
	for i, name := range []string{"jsonl/lines.jsonl", "csv/a.csv", "webdataset/train-0.tar", "x.npy", "datasets.parquet", "tokens/gpt2.bin"} {
		plain := filepath.Join("internal/format/testdata", name)
		content, err := os.ReadFile(plain)
		if err != nil {
			t.Fatal(err)
		}
		var file []byte
		for piece := range slices.Chunk(content, len(content)/2+1) {
			frame := zstdOf(t, piece)
			for _, word := range []int{0x184d2a50 + 3*i, 4, len(frame)} {
				file = binary.LittleEndian.AppendUint32(file, uint32(word))
			}
			file = append(file, frame...)
		}
		packed := filepath.Base(name) + ".zst"
		dir := putFiles(t, t.TempDir(), map[string]string{packed: string(file)})
		opts := shards.Options{Nulls: true, Whole: true, Tokens: 4}
		if name != "tokens/gpt2.bin" {
			opts.Tokens = 0
		}
		sameContent(t, plain, opts, opts, dir, newWatchedStore(t, dir).url+packed)
	}
	// These tokens only look like such a frame.
	dir := putFiles(t, t.TempDir(), map[string]string{"train.bin": "\x50\x2a\x4d\x18\x02\x00\x00\x00\x01\x00\x02\x00\x03\x00\x04\x00"})
	checkWarning(t, dir, shards.Options{Tokens: 4}, 2, "")
}

func TestZstdWindow(t *testing.T) {
	const text = "{\"a\":1}\n"
	frame := func(windowLog byte) string { // one raw block
		return "\x28\xb5\x2f\xfd\x00" + string([]byte{(windowLog - 10) << 3, byte(len(text))<<3 | 1, 0, 0}) + text
	}
	checkWarning(t, putFiles(t, t.TempDir(), map[string]string{"a.jsonl.zst": frame(27)}), shards.Options{}, 1, "")
	_, _, err := readAndListen(t, putFiles(t, t.TempDir(), map[string]string{"a.jsonl.zst": frame(31)}), shards.Options{})
	if err == nil || !strings.Contains(err.Error(), "a.jsonl.zst: its zstd window is larger than 1 GiB") {
		t.Error(err)
	}
}

func TestAdviceForLeRobot(t *testing.T) {
	episode := parquetOf(t, idRow{1, "a"})
	files := map[string]string{
		"data/chunk-000/episode_0.parquet": episode, "data/chunk-001/episode_1.parquet": episode,
		"meta/info.json": "{\n\"fps\": 30\n}", "meta/episodes.jsonl": strings.Repeat("{\"length\":1}\n", 1000),
	}
	dir := putFiles(t, t.TempDir(), files)
	pattern := dir + "/data/**/*.parquet"
	_, _, err := readAndListen(t, dir, shards.Options{})
	if err == nil || !strings.Contains(err.Error(), "'"+pattern+"'") {
		t.Error(err)
	}
	checkWarning(t, pattern, shards.Options{}, 2, "")

	// Newer folders have Parquet files in meta/, too.
	delete(files, "meta/episodes.jsonl")
	files["meta/tasks.parquet"] = parquetOf(t, struct{ Task string }{"push"})
	dir = putFiles(t, t.TempDir(), files)
	_, warnings, _ := readAndListen(t, dir, shards.Options{})
	if !strings.Contains(fmt.Sprint(warnings), "'"+dir+"/data/**/*.parquet'") {
		t.Error(warnings)
	}
}

func tarOf(t *testing.T, names string) string {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for name := range strings.SplitSeq(names, ",") {
		err := w.WriteHeader(&tar.Header{Name: name, Size: 1})
		if err != nil {
			t.Fatal(err)
		}
		w.Write([]byte("1"))
	}
	w.Close()
	return putFiles(t, t.TempDir(), map[string]string{"a.tar": archive.String()})
}

func TestDotCutsKey(t *testing.T) {
	for names, cut := range map[string]string{
		"a.png,a.cls,no.3 east.png,no.3 east.cls,b.png,b.cls": "no.3 east.png",
		"no.3 east.png,b.png":                         "no.3 east.png",
		"a.png,a.cls,b.v2.png,b.v2.cls":               "b.v2.png",
		"Dr.No.png,Dr.No.cls,St.Ives.png,St.Ives.cls": "Dr.No.png",
	} {
		dir := tarOf(t, names)
		_, _, err := readAndListen(t, dir, shards.Options{})
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%q", cut)) || !strings.Contains(err.Error(), "first dot") {
			t.Errorf("%s: %v", names, err)
		}
	}
	checkWarning(t, tarOf(t, "no.3 east.png,no.4 west.png"), shards.Options{}, 1, "first dot")
	for _, names := range []string{
		"a.left.png,a.right.png,b.left.png,b.right.png",
		"a.png,a.seg.png,b.png",
		"a.left.png,a.depth.png,b.left.png",
		"a.0.jpg,a.cls,b.0.jpg,b.1.jpg,b.cls",
	} {
		checkWarning(t, tarOf(t, names), shards.Options{Nulls: true}, 2, "")
	}
}

func fileNames(t *testing.T, path string, opts shards.Options) string {
	t.Helper()
	table, err := shards.Open(path, quietly(t, opts))
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	var names []string
	for row := range table.Len() {
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{row}})
		if err != nil {
			t.Fatal(err)
		}
		name := string(b.Column("file_name").Data)
		content := b.Column(opts.Columns[0]).Data
		if len(opts.Columns) > 1 && !bytes.Contains(content, []byte(name)) {
			t.Errorf("%s: the row of %s has %.30q", path, name, content)
		}
		names = append(names, name)
		b.Release()
	}
	return strings.Join(names, ",")
}

func TestFileNameOnRequest(t *testing.T) {
	for _, c := range thinned([]struct {
		files         map[string]string
		column, names string
	}{
		{map[string]string{"dog/1.jpg": "", "cat/a b.jpg": "", "cat/x/2.jpg": ""}, "image", "cat/a b.jpg,cat/x/2.jpg,dog/1.jpg"},
		{map[string]string{"7_ann.wav": "", "3_bob.wav": "", "3_bob.txt": "three"}, "audio", "3_bob.wav,7_ann.wav"},
		{map[string]string{"1.mp4": ""}, "video", "1.mp4"},
		{map[string]string{"i/1.jpg": "", "i/2.jpg": "", "metadata.csv": "file_name,n\ni/2.jpg,2\ni/1.jpg,1\n"}, "image", "i/2.jpg,i/1.jpg"},
		{map[string]string{"1.jpg": "", "metadata.jsonl": `{"left_file_name":"1.jpg"}`}, "left", "1.jpg"},
	}) {
		dir := writeMedia(t, c.files)
		remote, zipped := newBucket(t, dir, asStored).url, zipOf(t, c.files)
		paths := []string{dir, remote, zipped}
		for _, path := range paths {
			paths = append(paths, writeIndex(t, path, filepath.Join(t.TempDir(), "media.index"), shards.Options{}))
		}
		for _, path := range paths {
			cache := t.TempDir()
			plain := openMedia(t, path, shards.Options{Cache: cache})
			for _, opts := range []shards.Options{
				{Columns: []string{c.column, "file_name"}},
				{Columns: []string{c.column, "file_name"}, CopyFiles: true},
				{Columns: []string{"file_name"}},
			} {
				opts.Cache = cache
				got := fileNames(t, path, opts)
				if got != c.names {
					t.Errorf("%s: got %s, want %s", path, got, c.names)
				}
			}
			again := openMedia(t, path, shards.Options{Cache: cache})
			if strings.Contains(fmt.Sprint(plain.Fields(), again.Fields()), "file_name") {
				t.Errorf("%s has the columns %v, then %v", path, plain.Fields(), again.Fields())
			}
			_, _, err := readAndListen(t, path, shards.Options{Columns: []string{"filename"}})
			if err == nil || !strings.Contains(err.Error(), `"file_name" if Options.Columns names it`) {
				t.Errorf("%s: %v", path, err)
			}
		}
	}
	dir := writeMedia(t, map[string]string{"train/cat/a b.jpg": "", "train/dog/a b.jpg": "", "test/cat/3.jpg": ""})
	for path, split := range map[string]string{dir: "train", dir + "/train/*/*.jpg": "", newWatchedStore(t, dir).url + "train/{cat,dog}/a%20b.jpg": ""} {
		got := fileNames(t, path, shards.Options{Split: split, Columns: []string{"image", "file_name"}})
		if got != "cat/a b.jpg,dog/a b.jpg" {
			t.Errorf("%s: %s", path, got)
		}
	}
}

func TestStrayWordInJSON(t *testing.T) {
	numbers := strings.Repeat(`{"id":1,"x":1.5}`+"\n", 20)
	stray := `{"id":1,"x":"n/a"}` + "\n"
	dir := jsonFolder(t, ".jsonl", numbers, numbers+stray+stray, stray)
	want := `column "x": "n/a" in line 21 of ` + filepath.Join(dir, "001.jsonl")
	checkWarning(t, dir, shards.Options{}, 43, want)
	checkWarning(t, dir, shards.Options{Whole: true}, 43, want)
	checkWarning(t, dir, shards.Options{Columns: []string{"id"}}, 43, "")
	for text, want := range map[string]string{
		`[{"a":{"b":1}},{"a":{"b":2}},` + "\n" + `{"a":{"b":"?"}}]`: `column "a.b": "?" in line 2 `,
		`[{"a":[1,2]},{"a":[3]},{"a":"-"}]`:                         `column "a": "-" in line 1 `,
		`[{"a":[1,2]},{"a":[3]},{"a":[4,"N/A"]}]`:                   `column "a": "N/A" among lists of numbers`,
		`[{"a":"3"},{"a":1},{"a":2}]`:                               `column "a": "3" in line 1 `,
		`[{"a":"one"},{"a":"two"},{"a":3}]`:                         "",
		`[{"a":[]},{"a":[]},{"a":["x"]}]`:                           "",
		`[{"a":1},{"a":2},{"a":{"b":"x"}}]`:                         "",
	} {
		checkWarning(t, jsonFolder(t, ".json", text), shards.Options{}, 3, want)
	}
}
