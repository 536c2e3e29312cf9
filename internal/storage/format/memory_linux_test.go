//go:build !race

package format_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/storage/format/webdataset"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/memlimit"
)

// Inputs that need more memory than ulimit -v leaves cause an error, and are read once the limit is raised.
func TestInputsThatExceedTheAddressSpace(t *testing.T) {
	long.Test(t)
	if memlimit.RunInChild(t) {
		return
	}
	const row = "{\"a\":1}\n"
	frame := func(windowLog byte) string { // a frame with one uncompressed block
		return "\x28\xb5\x2f\xfd\x00" + string([]byte{(windowLog - 10) << 3, byte(len(row))<<3 | 1, 0, 0}) + row
	}
	const numbers = 6 << 20
	dir := t.TempDir()
	parttest.Write(t, dir,
		"window.jsonl.zst", strings.Repeat(frame(10), 10)+frame(29),
		"columns.csv", strings.Repeat(strings.Repeat("1,", 59_999)+"1\n", 2),
		"list.jsonl", `{"a":[`+strings.Repeat("1,", numbers-1)+"1]}\n")
	tests := []struct {
		file          string
		format        *format.Format
		message       string
		columns, size int // the number of columns, and the bytes in the first one
	}{
		{"window.jsonl.zst", json.Lines(), "zstd window: about 512 MiB of memory is needed", 1, 11 * 8},
		{"columns.csv", csv.Format, "60000 columns: about 293 MiB of memory is needed", 60_000, 2 * 8},
		{"list.jsonl", json.Lines(), "6291456 numbers in one row: about 288 MiB of memory is needed", 1, numbers * 8},
	}
	read := func(f *format.Format, name string) ([]format.Column, error) {
		parts, err := parttest.Open(f, filepath.Join(dir, name), format.Options{})
		if err != nil {
			return nil, err
		}
		return parttest.ReadAll(parts)
	}
	restore := memlimit.Set(t, 200<<20)
	for _, test := range tests {
		if _, err := read(test.format, test.file); !errors.Is(err, memory.ErrInsufficient) || !strings.Contains(err.Error(), test.message) {
			t.Errorf("%s: error = %v, want %q", test.file, err, test.message)
		}
	}
	restore()
	for _, test := range tests {
		columns, err := read(test.format, test.file)
		if err != nil || len(columns) != test.columns || len(columns[0].Data) != test.size {
			t.Errorf("%s: got %d columns and error %v after raising the limit", test.file, len(columns), err)
		}
	}
}

// writeSparse writes a file that consists of head and size zeros.
func writeSparse(t *testing.T, name, head string, size int64) {
	parttest.Write(t, filepath.Dir(name), filepath.Base(name), head)
	if err := os.Truncate(name, int64(len(head))+size); err != nil {
		t.Fatal(err)
	}
}

// writeTar writes an archive whose only member consists of size zeros. size must be a multiple of 512.
func writeTar(t *testing.T, name string, size int64) {
	var header strings.Builder
	if err := tar.NewWriter(&header).WriteHeader(&tar.Header{Name: "7.bin", Size: size}); err != nil {
		t.Fatal(err)
	}
	writeSparse(t, name, header.String(), size+1024)
}

// A row that doesn't fit causes an error in each format, and a smaller one is read under the same limit.
func TestRowsThatExceedTheAddressSpace(t *testing.T) {
	if memlimit.RunInChild(t) {
		return
	}
	const small, large = 20 << 20, 512 << 20
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	for name, size := range map[string]int64{"small": small, "large": large} {
		writeTar(t, in(name+".tar"), size)
		writeSparse(t, in(name+".npy"), parttest.NPY("'|u1'", fmt.Sprintf("(1, %d)", size), ""), size)
	}
	writeTar(t, in("oversized.tar"), format.MaxBlockBytes+512)
	var zeros bytes.Buffer
	compressor := gzip.NewWriter(&zeros)
	_, err := compressor.Write(make([]byte, 1<<20))
	if err := errors.Join(err, compressor.Close()); err != nil {
		t.Fatal(err)
	}
	parttest.Write(t, dir, "expanding.tar", parttest.Tar("7.bin.gz", strings.Repeat(zeros.String(), large>>20)))
	formats := map[string]*format.Format{".tar": webdataset.Format, ".npy": all.Lookup("npy")}
	read := func(name string) (size int, err error) {
		parts, err := parttest.Open(formats[filepath.Ext(name)], in(name), format.Options{})
		if err != nil {
			return 0, err
		}
		err = parts[0].Read(t.Context(), note.Discard, func(columns []format.Column) error {
			size = len(columns[len(columns)-1].Data)
			return nil
		})
		return size, err
	}
	defer memlimit.Set(t, 256<<20)()
	for _, name := range []string{"small.npy", "small.tar"} {
		if size, err := read(name); size != small || err != nil {
			t.Errorf("%s: got %d bytes and the error %v, want %d bytes", name, size, err, small)
		}
	}
	for _, name := range []string{"large.npy", "large.tar", "expanding.tar"} {
		if _, err := read(name); !errors.Is(err, memory.ErrInsufficient) || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: error = %v, want one about memory that names the file", name, err)
		}
	}
	if _, err := read("oversized.tar"); err == nil || !strings.Contains(err.Error(), "7.bin: the file has 1073742336 bytes") {
		t.Errorf("error = %v, want the member's name and declared size", err)
	}
	if _, err := batch.Heap.Get(large); !errors.Is(err, memory.ErrInsufficient) {
		t.Errorf("allocating a batch returned the error %v, want one about memory", err)
	}
}

func TestRowIsNotSkippedForLackOfMemory(t *testing.T) {
	rows := format.NewRows("a.jsonl", nil)
	mode := format.Mode{Skip: func(*format.RowError) error { return nil }}
	if err := rows.Skip(note.Discard, mode, rows.ErrAt(1, memory.ErrInsufficient)); !errors.Is(err, memory.ErrInsufficient) {
		t.Errorf("Skip returned %v", err)
	}
}
