package compat

import (
	"archive/zip"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/pipeline/convert"
	"github.com/shardfeed/shardfeed/shards"
)

// The codes of hash:N are the same as in an earlier release, whether they come from the original file, or from the
// index or the shards that it wrote. The shards record N, so their codes are not hashed again.
func TestHashCodesAreUnchanged(t *testing.T) {
	const content = `{"user": "ada", "item": 7, "tags": ["a", "b"]}
{"user": "007", "item": -12, "tags": []}
{"user": "Zoë 😀", "item": 9007199254740993, "tags": ["b"]}
{"user": "", "item": 0, "tags": ["7"]}
`
	types := map[string]string{"user": "hash:1000", "item": "hash:1000000007", "tags": "hash:16"}
	codes := func(t *testing.T, path string, types map[string]string) (lines []string) {
		rows, err := batch.Scan[struct {
			User, Item int64
			Tags       []int64
		}](readAll(t, path, shards.Options{Types: types}))
		check(t, err)
		for _, row := range rows {
			lines = append(lines, fmt.Sprint(row))
		}
		return lines
	}
	forReleasesSince(t, thirteenth, func(t *testing.T, r release) {
		file, index, converted := r.path("indexes/clicks.jsonl"), r.path("indexes/hashes.index"), r.path("hashes")
		if r.isRecording() {
			writeFiles(t, r.path("indexes"), map[string]string{"clicks.jsonl": content})
			opts := shards.Options{Types: types, Cache: t.TempDir()}
			_, err := shards.WriteIndex(file, index, shards.IndexOptions{Options: opts})
			check(t, err)
			table, err := shards.Open(file, opts)
			check(t, err)
			defer table.Close()
			_, err = convert.Write(t.Context(), table, converted, convert.Options{})
			check(t, err)
		}
		want := r.fixtureLines(t, "hash-codes.txt", codes(t, file, types))
		for name, got := range map[string][]string{
			"the file":                  codes(t, file, types),
			"the index":                 codes(t, index, nil),
			"the shards":                codes(t, converted, nil),
			"the shards with the types": codes(t, converted, types),
		} {
			if !slices.Equal(got, want) {
				t.Errorf("the codes of %s are %v, want %v", name, got, want)
			}
		}
	})
}

// Since v0.13.0, the spellings of a whole number or a boolean in a CSV cell share one hash code. The codes stay the same,
// whether they come from the file or from that release's index.
func TestHashCodesOfCSVCellsAreUnchanged(t *testing.T) {
	const content = "row,user\n0,12\n1,12.0\n2, 12\n3,true\n4,True\n5,FALSE\n6,007\n7,12.5\n8,ada\n"
	types := map[string]string{"user": "hash:1000000007"}
	codes := func(t *testing.T, path string, types map[string]string) []string {
		return []string{fmt.Sprint(batch.Append[int64](nil, readAll(t, path, shards.Options{Types: types}).Column("user")))}
	}
	forReleasesSince(t, fourteenth, func(t *testing.T, r release) {
		file, index := r.path("indexes/spellings.csv"), r.path("indexes/spellings.index")
		if r.isRecording() {
			writeFiles(t, r.path("indexes"), map[string]string{"spellings.csv": content})
			_, err := shards.WriteIndex(file, index, shards.IndexOptions{Options: shards.Options{Types: types, Cache: t.TempDir()}})
			check(t, err)
		}
		want := r.fixtureLines(t, "csv-hash-codes.txt", codes(t, file, types))
		for name, got := range map[string][]string{"the file": codes(t, file, types), "the index": codes(t, index, nil)} {
			if !slices.Equal(got, want) {
				t.Errorf("the codes of %s are %v, want %v", name, got, want)
			}
		}
	})
}

// Releases up to v0.11.0 did not split at tabs with this separator. A later index causes no warning about that.
func TestOldIndexSplitsAtWhitespace(t *testing.T) {
	forReleasesSince(t, thirteenth, func(t *testing.T, r release) {
		index := r.path("indexes/whitespace.index")
		if r.isRecording() {
			writeFiles(t, r.path("indexes"), map[string]string{"whitespace.csv": "id\tscore\n1 \t7\n2  8\n"})
			opts := shards.Options{CSV: map[string]string{"sep": `\s+`}, Cache: t.TempDir()}
			_, err := shards.WriteIndex(r.path("indexes/whitespace.csv"), index, shards.IndexOptions{Options: opts})
			check(t, err)
		}
		b := readAll(t, index, shards.Options{Warn: func(w string) { t.Errorf("unexpected warning: %s", w) }})
		rows, err := batch.Scan[struct{ ID, Score int }](b)
		if want := "[{1 7} {2 8}]"; err != nil || fmt.Sprint(rows) != want {
			t.Errorf("Scan = %v, %v; want %s", rows, err, want)
		}
	})
}

// Class names that an earlier release stored in the file .classes are read from shards in a directory, and survive
// an upload that it left unfinished. The fixture is an archive, because that file has over 4 MiB.
func TestOldClassFilesAreReadable(t *testing.T) {
	names := make([]string, 1100)
	for i := range names {
		names[i] = fmt.Sprint(i, strings.Repeat("-", 4000))
	}
	labels := []int64{1099, 0, 7}
	writeShards := func(t *testing.T, dir string) {
		w, err := shards.Create(dir, shards.WriterConfig{Classes: map[string][]string{"label": names}})
		check(t, err)
		check(t, w.Write(batch.Values("label", labels)))
		check(t, w.Close())
	}
	forReleasesSince(t, thirteenth, func(t *testing.T, r release) {
		bucket := &testserver.Bucket{}
		testserver.StartS3(t, bucket)
		url, dir := "s3://"+bucket.Name+"/labels", t.TempDir()
		begin := func() *upload.Attempt {
			a, err := upload.Begin(t.Context(), url, upload.Config{Parts: 1, Resume: true})
			check(t, err)
			return a
		}
		if r.isRecording() {
			staging := t.TempDir()
			writeShards(t, filepath.Join(staging, "shards"))
			a := begin()
			writeShards(t, filepath.Join(a.Dir(), "0"))
			check(t, a.Add("", filepath.Join(a.Dir(), "0"), nil))
			a.Close()
			saveBucket(t, bucket, filepath.Join(staging, "upload"))
			writeArchive(t, r.path("classes.zip"), staging)
		}
		archive, err := zip.OpenReader(r.path("classes.zip"))
		check(t, err)
		defer archive.Close()
		check(t, os.CopyFS(dir, archive))
		_, err = os.Stat(filepath.Join(dir, "shards", ".classes"))
		check(t, err)

		fillBucket(t, bucket, filepath.Join(dir, "upload"))
		a := begin()
		defer a.Close()
		check(t, a.Done(nil))
		parts, err := a.Parts()
		check(t, err)
		check(t, a.Join(parts, nil))
		check(t, a.Clean())

		for _, path := range []string{filepath.Join(dir, "shards"), url} {
			table, err := shards.Open(path, shards.Options{Cache: t.TempDir()})
			check(t, err)
			if got := table.Columns()[0].Classes; !slices.Equal(got, names) {
				t.Errorf("%s has %d class names, which differ from the %d that were written", path, len(got), len(names))
			}
			check(t, table.Close())
			if got := batch.Append[int64](nil, readAll(t, path, shards.Options{}).Column("label")); !slices.Equal(got, labels) {
				t.Errorf("%s has the labels %v, want %v", path, got, labels)
			}
		}
	})
}

// writeArchive compresses the contents of dir into a zip file.
func writeArchive(t *testing.T, file, dir string) {
	var data bytes.Buffer
	archive := zip.NewWriter(&data)
	check(t, archive.AddFS(os.DirFS(dir)))
	check(t, archive.Close())
	check(t, os.WriteFile(file, data.Bytes(), 0o666))
}
