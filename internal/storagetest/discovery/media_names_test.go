package discovery_test

import (
	"archive/tar"
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

func TestOpenSuggestsGlobPatternForLeRobotDataset(t *testing.T) {
	episode := storagetest.EncodeParquet(t, storagetest.IDRow{ID: 1, Text: "a"})
	files := map[string]string{
		"data/chunk-000/episode_0.parquet": episode, "data/chunk-001/episode_1.parquet": episode,
		"meta/info.json": "{\n\"fps\": 30\n}", "meta/episodes.jsonl": strings.Repeat("{\"length\":1}\n", 1000),
	}
	dir := storagetest.WriteFiles(t, t.TempDir(), files)
	pattern := dir + "/data/**/*.parquet"
	_, _, err := storagetest.ReadAllWithWarnings(t, dir, storage.Options{})
	if err == nil || !strings.Contains(err.Error(), "'"+pattern+"'") {
		t.Error(err)
	}
	storagetest.CheckWarning(t, pattern, storage.Options{}, 2, "")

	// Newer LeRobot datasets also have Parquet files in meta/.
	delete(files, "meta/episodes.jsonl")
	files["meta/tasks.parquet"] = storagetest.EncodeParquet(t, struct{ Task string }{"push"})
	dir = storagetest.WriteFiles(t, t.TempDir(), files)
	if rows, _, err := storagetest.ReadAllWithWarnings(t, dir, storage.Options{}); rows != 2 || err != nil {
		t.Errorf("got %d rows and %v, want only the 2 rows in data/", rows, err)
	}
}

// writeTarWithNames writes a.tar to a new temporary directory, and returns the directory. The archive contains a
// one-byte file for each of the comma-separated names.
func writeTarWithNames(t *testing.T, names string) string {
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
	return storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.tar": archive.String()})
}

// A WebDataset sample key ends at the first dot in the file name. An accidental dot, as in "Dr.No.png", causes an
// error, but a compound extension, as in "a.left.png", does not.
func TestDotInWebDatasetSampleKeyIsReported(t *testing.T) {
	for names, cut := range map[string]string{
		"a.png,a.cls,no.3 east.png,no.3 east.cls,b.png,b.cls": "no.3 east.png",
		"no.3 east.png,b.png":                         "no.3 east.png",
		"a.png,a.cls,b.v2.png,b.v2.cls":               "b.v2.png",
		"Dr.No.png,Dr.No.cls,St.Ives.png,St.Ives.cls": "Dr.No.png",
	} {
		dir := writeTarWithNames(t, names)
		_, _, err := storagetest.ReadAllWithWarnings(t, dir, storage.Options{})
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%q", cut)) || !strings.Contains(err.Error(), "first dot") {
			t.Errorf("%s: got %v, want an error about the first dot in %q", names, err, cut)
		}
	}
	storagetest.CheckWarning(t, writeTarWithNames(t, "no.3 east.png,no.4 west.png"), storage.Options{Split: "*"}, 1, "first dot")
	for _, names := range []string{
		"a.left.png,a.right.png,b.left.png,b.right.png",
		"a.png,a.seg.png,b.png",
		"a.left.png,a.depth.png,b.left.png",
		"a.0.jpg,a.cls,b.0.jpg,b.1.jpg,b.cls",
	} {
		storagetest.CheckWarning(t, writeTarWithNames(t, names), storage.Options{Nulls: true}, 2, "")
	}
}

// readFileNameColumn returns the values in the dataset's file_name column, joined by commas. If a media column is
// also selected, it checks that each row contains the named file.
func readFileNameColumn(t *testing.T, path string, opts storage.Options) string {
	t.Helper()
	table, err := storage.Open(path, storagetest.QuietOptions(t, opts))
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

func TestFileNameColumnIsIncludedOnlyIfSelected(t *testing.T) {
	for _, c := range storagetest.SubsampleUnlessLong(t, []struct {
		files         map[string]string
		column, names string
	}{
		{map[string]string{"dog/1.jpg": "", "cat/a b.jpg": "", "cat/x/2.jpg": ""}, "image", "cat/a b.jpg,cat/x/2.jpg,dog/1.jpg"},
		{map[string]string{"7_ann.wav": "", "3_bob.wav": "", "3_bob.txt": "three"}, "audio", "3_bob.wav,7_ann.wav"},
		{map[string]string{"1.mp4": ""}, "video", "1.mp4"},
		{map[string]string{"i/1.jpg": "", "i/2.jpg": "", "metadata.csv": "file_name,n\ni/2.jpg,2\ni/1.jpg,1\n"}, "image", "i/2.jpg,i/1.jpg"},
		{map[string]string{"1.jpg": "", "metadata.jsonl": `{"left_file_name":"1.jpg"}`}, "left", "1.jpg"},
	}) {
		dir := storagetest.WriteMediaFiles(t, c.files)
		remote, zipped := startMockBucket(t, dir, asStored).url, storagetest.WriteZip(t, c.files)
		paths := []string{dir, remote, zipped}
		for _, path := range paths {
			paths = append(paths, storagetest.WriteIndex(t, path, filepath.Join(t.TempDir(), "media.index"), storage.Options{}))
		}
		for _, path := range paths {
			cache := t.TempDir()
			plain := storagetest.OpenMedia(t, path, storage.Options{Cache: cache})
			for _, opts := range []storage.Options{
				{Columns: []string{c.column, "file_name"}},
				{Columns: []string{c.column, "file_name"}, CopyFiles: true},
				{Columns: []string{"file_name"}},
			} {
				opts.Cache = cache
				got := readFileNameColumn(t, path, opts)
				if got != c.names {
					t.Errorf("%s: got %s, want %s", path, got, c.names)
				}
			}
			again := storagetest.OpenMedia(t, path, storage.Options{Cache: cache})
			if strings.Contains(fmt.Sprint(plain.Fields(), again.Fields()), "file_name") {
				t.Errorf("%s has the columns %v, then %v", path, plain.Fields(), again.Fields())
			}
			_, _, err := storagetest.ReadAllWithWarnings(t, path, storage.Options{Columns: []string{"filename"}})
			if err == nil || !strings.Contains(err.Error(), `"file_name" is also available if you add it to Options.Columns`) {
				t.Errorf("%s: got %v, want an error that suggests file_name", path, err)
			}
		}
	}
	dir := storagetest.WriteMediaFiles(t, map[string]string{"train/cat/a b.jpg": "", "train/dog/a b.jpg": "", "test/cat/3.jpg": ""})
	for path, split := range map[string]string{dir: "train", dir + "/train/*/*.jpg": "", storagetest.NewRecordingServer(t, dir).BaseURL + "train/{cat,dog}/a%20b.jpg": ""} {
		got := readFileNameColumn(t, path, storage.Options{Split: split, Columns: []string{"image", "file_name"}})
		if got != "cat/a b.jpg,dog/a b.jpg" {
			t.Errorf("%s: file names = %s, want cat/a b.jpg,dog/a b.jpg", path, got)
		}
	}
}
