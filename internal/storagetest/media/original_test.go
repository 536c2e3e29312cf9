package media_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// checkImages reads the rows of table in random order, and checks that the "jpg" column matches images. A nil image
// must be read as null.
func checkImages(t *testing.T, table *storage.Table, images [][]byte) {
	t.Helper()
	for samples := range slices.Chunk(rand.New(rand.NewPCG(1, 2)).Perm(len(images)), 9) {
		b, err := table.Read(t.Context(), batch.Step{Samples: samples})
		if err != nil {
			t.Fatal(err)
		}
		for i, sample := range samples {
			if got := b.Column("jpg").Row(i).Data; !bytes.Equal(got, images[sample]) {
				t.Fatalf("the image of sample %d has %d bytes, want %d, or has others", sample, len(got), len(images[sample]))
			}
			if null := table.Null(slices.IndexFunc(table.Fields(), func(f batch.Field) bool { return f.Name == "jpg" }), sample); null != (images[sample] == nil) {
				t.Errorf("sample %d: null is %v", sample, null)
			}
		}
		b.Release()
	}
}

// Large images are read directly from their tar archive, and only small images are copied into the cache. Shards that
// are converted from the archive remain readable after it is deleted.
func TestLargeTarMembersAreReadInPlace(t *testing.T) {
	dir, cache := t.TempDir(), t.TempDir()
	large, small := storagetest.RandomImages(50, 40_000), storagetest.RandomImages(50, 100)
	storagetest.WriteImageTar(t, filepath.Join(dir, "0.tar"), large)
	storagetest.WriteImageTar(t, filepath.Join(dir, "1.tar"), small)
	all := slices.Concat(large, small)
	opts := storage.Options{Cache: cache, Nulls: true}
	for range 2 {
		table := storagetest.MustOpen(t, dir, opts)
		checkImages(t, table, all)
		table.Close()
	}
	size := int64(0)
	if err := filepath.WalkDir(cache, func(_ string, e os.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			info, err := e.Info()
			size += info.Size()
			return err
		}
		return err
	}); err != nil || size > 100_000 {
		t.Errorf("the cache has %d bytes for images of 1.6 MB, %v", size, err)
	}

	table := storagetest.MustOpen(t, dir, opts)
	lengths, err := table.Lengths("jpg")
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range lengths {
		if n != len(all[i]) {
			t.Errorf("row %d has the length %d, want %d", i, n, len(all[i]))
		}
	}
	rows := make([]int, len(all))
	for i := range rows {
		rows[i] = i
	}
	converted := storagetest.CopyRowsToShards(t, table, rows, 30)
	table.Close()

	// A part that is deleted from the cache is decoded again.
	parts, err := filepath.Glob(filepath.Join(cache, "*", "00000*"))
	if err != nil || len(parts) != 1 {
		t.Fatalf("cached parts = %q, error %v; want 1", parts, err)
	}
	if _, err := storage.Open(parts[0], storage.Options{}); err == nil || !strings.Contains(err.Error(), "cache file, which cannot be read on its own") {
		t.Errorf("a shard of the cache by itself: %v", err)
	}
	restore := storagetest.SetMaxEagerBytes(0)
	if err := os.RemoveAll(parts[0]); err != nil {
		t.Fatal(err)
	}
	table = storagetest.MustOpen(t, dir, opts)
	checkImages(t, table, all)
	table.Close()
	restore()

	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	checkImages(t, storagetest.MustOpen(t, converted, storage.Options{Nulls: true}), all)
}

// Read fails if a tar archive is modified or removed while a table reads images from it. Opening the archive again
// sees its current state.
func TestTarModifiedAfterOpenIsDetected(t *testing.T) {
	images := storagetest.RandomImages(20, 20_000)
	last := len(images) - 1
	for name, change := range map[string]func(name string) error{
		"truncated": func(name string) error { return os.Truncate(name, 5000) },
		"truncated in the last image": func(name string) error {
			info, err := os.Stat(name)
			if err != nil {
				return err
			}
			return os.Truncate(name, info.Size()-1024-600)
		},
		"overwritten": func(name string) error {
			f, err := os.OpenFile(name, os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			_, err = f.WriteAt([]byte("new"), 30_000)
			return errors.Join(err, f.Close())
		},
		"removed": os.Remove,
	} {
		t.Run(name, func(t *testing.T) {
			if name != "overwritten" {
				needs.ChangingOpenFiles(t)
			}
			file, opts := slashpath.Join(t.TempDir(), "a.tar"), storage.Options{Cache: t.TempDir(), Nulls: true}
			storagetest.WriteImageTar(t, file, images)
			table := storagetest.MustOpen(t, file, opts)
			checkImages(t, table, images)
			if err := change(file); err != nil {
				t.Fatal(err)
			}
			for _, samples := range [][]int{{last}, {1, last}, {last, 1, 2, 3}} {
				_, err := table.Read(t.Context(), batch.Step{Samples: samples})
				if _, ok := errors.AsType[*batch.SampleError](err); !ok || !strings.Contains(err.Error(), file) {
					t.Errorf("samples %v: %v", samples, err)
				}
			}
			again, err := storage.Open(file, opts)
			if name != "overwritten" {
				if err == nil || !strings.Contains(err.Error(), file) {
					t.Errorf("Open: %v", err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			defer again.Close()
			b, err := again.Read(t.Context(), batch.Step{Samples: []int{1, 2}})
			if err != nil {
				t.Fatal(err)
			}
			defer b.Release()
			if !bytes.Contains(b.Column("jpg").Data, []byte("new")) {
				t.Error("the new content isn't read")
			}
		})
	}
}

// Labels are copied into the cache, so they remain readable after their tar archive is truncated.
func TestCachedLabelsAreReadWithoutTarArchive(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a.tar")
	storagetest.WriteImageTar(t, file, storagetest.RandomImages(20, 20_000))
	table := storagetest.MustOpen(t, file, storage.Options{Cache: t.TempDir(), Columns: []string{"cls"}})
	if err := os.Truncate(file, 0); err != nil {
		t.Fatal(err)
	}
	b, err := table.Read(t.Context(), batch.Step{Samples: []int{7, 3}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := batch.View[int64](b.Column("cls")); !slices.Equal(got, []int64{7, 3}) {
		t.Errorf("labels = %v, want [7 3]", got)
	}
}
