package webdataset

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestTruncatedWebDataset checks that a tar archive that is cut off between two files is reported as truncated. Only
// the missing end-of-archive marker reveals the damage.
func TestTruncatedWebDataset(t *testing.T) {
	whole, err := os.ReadFile("../testdata/webdataset/train-0.tar")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := parttest.ReadText(t, Format, "a.tar", string(whole[:1024])); err == nil || !strings.Contains(err.Error(), "a.tar: row 0: the file is truncated; copy it again") {
		t.Errorf("got error %v, want one that reports a truncated file", err)
	}
}

// TestRefsMatchCopiedValues checks that the byte ranges returned with Options.Refs point to the same data that a
// normal read copies out of the tar archive. Sparse files must be copied instead of referenced.
func TestRefsMatchCopiedValues(t *testing.T) {
	defer func(size int64) { minRefSize = size }(minRefSize)
	minRefSize = 0
	var sparse bytes.Buffer
	w := tar.NewWriter(&sparse)
	for i, records := range []map[string]string{nil, {"GNU_sparse.major": "0", "GNU_sparse.minor": "1", "GNU_sparse.numblocks": "1", "GNU_sparse.size": "9", "GNU_sparse.map": "4,3"}} {
		h := &tar.Header{Name: fmt.Sprint(i, ".bin"), Size: 3, Mode: 0o666, PAXRecords: records}
		if err := errors.Join(w.WriteHeader(h), discardCount(w.Write([]byte("abc")))); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(t.TempDir(), "sparse.tar") // archive/tar cannot write sparse files, so the PAX keys are patched below.
	if err := os.WriteFile(name, bytes.ReplaceAll(sparse.Bytes(), []byte("GNU_sparse"), []byte("GNU.sparse")), 0o666); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]int{"../testdata/webdataset": 2, name: 0} {
		plain, err := parttest.Open(Format, path, format.Options{})
		if err != nil {
			t.Fatal(err)
		}
		parts, err := parttest.Open(Format, path, format.Options{Refs: true})
		if err != nil {
			t.Fatal(err)
		}
		refs := 0
		for i, p := range parts {
			columns, err := parttest.ReadAll(plain[i : i+1])
			if err != nil {
				t.Fatal(err)
			}
			got, err := parttest.ReadAll(parts[i : i+1])
			if err != nil {
				t.Fatal(err)
			}
			archive, err := os.ReadFile(p.File.Name)
			if err != nil {
				t.Fatal(err)
			}
			for k, c := range got {
				if c.Refs() {
					refs++
					places := batch.View[int64](c.Column)
					to := format.Column{Column: batch.Column{Field: columns[k].Field, Rows: c.Rows, Offsets: []int32{0}}, Kind: c.Kind, Null: c.Null}
					for row := range c.Rows {
						to.Data = append(to.Data, archive[places[2*row]:places[2*row+1]]...)
						to.Offsets = append(to.Offsets, int32(len(to.Data)))
					}
					got[k] = to
				}
			}
			if !reflect.DeepEqual(got, columns) {
				t.Errorf("%s: got\n%v, want\n%v", p.Name, got, columns)
			}
		}
		if refs != want {
			t.Errorf("%s: %d columns have references, want %d", path, refs, want)
		}
	}
}

func discardCount(_ int, err error) error { return err }
