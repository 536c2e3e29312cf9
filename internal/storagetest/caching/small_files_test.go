package caching_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// Many small files are merged into a few shards, and return the same rows as a single concatenated file, even if
// later files add a column or change its type.
func TestSmallFilesAreMergedIntoShards(t *testing.T) {
	long.Test(t)
	defer storagetest.SetMaxEagerBytes(0)()
	defer storagetest.SetMinJoinedChunks(32)()
	const files = 300
	for _, c := range storagetest.SubsampleUnlessLong(t, []struct {
		suffix, header string
		row            func(i int) string
	}{
		{".jsonl", "", func(i int) string {
			switch {
			case i < 100:
				return fmt.Sprintf(`{"id": %d, "list": []}`, i)
			case i < 200:
				return fmt.Sprintf(`{"late": "text %d", "id": %d, "list": [%d]}`, i, i, i)
			}
			return fmt.Sprintf(`{"id": %d.5, "list": null}`, i)
		}},
		{".csv", "id,word,n", func(i int) string {
			if i < 250 {
				return fmt.Sprintf("%d,%03d,%d", i, i%7, i)
			}
			return fmt.Sprintf("%d,word,%d.5", i, i)
		}},
	}) {
		dir, one, opts := t.TempDir(), filepath.Join(t.TempDir(), "all"+c.suffix), storage.Options{Cache: t.TempDir(), Nulls: true}
		all := []string{c.header}
		for i := range files {
			row := c.row(i)
			all = append(all, row)
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%03d%s", i, c.suffix)), []byte(strings.TrimSpace(c.header+"\n"+row)), 0o666); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.WriteFile(one, []byte(strings.TrimSpace(strings.Join(all, "\n"))), 0o666); err != nil {
			t.Fatal(err)
		}
		want := storagetest.MustOpen(t, one, opts)
		for range 2 {
			got := storagetest.MustOpen(t, dir, opts)
			if got.Len() != files || len(got.Rows()) > 50 {
				t.Errorf("%s: %d rows in %d shards", c.suffix, got.Len(), len(got.Rows()))
			}
			for i := range files {
				if a, b := storagetest.FormatRow(t, got, i, nil), storagetest.FormatRow(t, want, i, nil); a != b {
					t.Fatalf("%s: row %d is\n%s, want\n%s", c.suffix, i, a, b)
				}
			}
			if name, end := got.File(257), "257"+c.suffix; !strings.HasSuffix(name, end) {
				t.Errorf("row 257 is in %s, want %s", name, end)
			}
			got.Close()
			parts, err := filepath.Glob(filepath.Join(opts.Cache, "*", "00[12]*"))
			if err != nil || len(parts) < 10 {
				t.Fatalf("cached parts = %q, error %v; want at least 10", parts, err)
			}
			for _, part := range parts { // force the second iteration to decode these parts again
				if err := os.RemoveAll(part); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

// When several small files are decoded into one shard, an error still reports the file and row that caused it.
func TestErrorInMergedShardReportsSourceFile(t *testing.T) {
	defer storagetest.SetMinJoinedChunks(10)()
	write := func(bad string) (dir string) {
		dir = t.TempDir()
		for i := range 100 {
			text := fmt.Sprintf("{\"n\": %d}\n{\"n\": %d}\n", i, i)
			if i == 60 {
				text = bad
			}
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%02d.jsonl", i)), []byte(text), 0o666); err != nil {
				t.Fatal(err)
			}
		}
		return dir
	}
	for bad, want := range map[string]string{
		"{\"n\": 1}\n{\"n\": null}": `60.jsonl: column "n": found 1 null, the first in row 1; `,
		"{\"n\": 1}\n{\"n\": 1 oh}": "60.jsonl: row 1: line 2: ",
	} {
		if _, err := storage.Open(write(bad), storage.Options{Cache: t.TempDir()}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngot  %v\nwant %s", bad, err, want)
		}
	}
}
