package engine_test

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// concatFiles writes each string in contents to a separate file named base, and returns a dataset that concatenates
// the files.
func concatFiles(t *testing.T, base string, contents ...string) engine.Dataset {
	t.Helper()
	var sets []engine.Dataset
	for _, content := range contents {
		name := filepath.Join(t.TempDir(), base)
		if err := os.WriteFile(name, []byte(content), 0o666); err != nil {
			t.Fatal(err)
		}
		sets = append(sets, engine.Files(name, storage.Options{}))
	}
	return engine.Concat(sets...)
}

// readConcatenatedRows writes each string in contents to a separate file, concatenates the files, and reads the given
// rows as one batch.
func readConcatenatedRows(t *testing.T, opts storage.Options, rows []int, base string, contents ...string) *batch.Batch {
	t.Helper()
	opts.Cache = t.TempDir()
	p, err := concatFiles(t, base, contents...).Open(t.Context(), engine.Config{BatchSize: len(rows), Options: opts})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	b, err := p.Read(t.Context(), batch.Step{Samples: rows})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Release)
	return b
}

func TestConcatPreservesNullsInNestedColumns(t *testing.T) {
	b := readConcatenatedRows(t, storage.Options{Nulls: true}, []int{0, 1, 2}, "rows.jsonl",
		`{"n":1,"m":{"a":1,"b":[1,null]}}`+"\n"+`{"n":null,"m":{"a":null,"b":[]}}`,
		`{"n":3,"m":{"c":"x"}}`)
	for k, want := range []string{`{"a":1,"b":[1,null]}`, `{"a":null,"b":[]}`, `{"c":"x"}`} {
		if got := string(b.Column("m").Row(k).Data); got != want {
			t.Errorf("row %d has %s, want %s", k, got, want)
		}
		if got := b.Null("n", k).Row; got != (k == 1) {
			t.Errorf("row %d: Null is %v", k, got)
		}
	}
}

// singleValueNPY returns the contents of a .npy file whose only element is 5. descr must be an 8-byte NumPy dtype.
func singleValueNPY(descr string) string {
	header := fmt.Sprintf("%-117s\n", "{'descr': '"+descr+"', 'fortran_order': False, 'shape': (1,), }")
	return string(binary.LittleEndian.AppendUint64([]byte("\x93NUMPY\x01\x00\x76\x00"+header), 5))
}

func TestConcatRefusesTimestampsMixedWithIntegers(t *testing.T) {
	seconds, milliseconds := singleValueNPY("<M8[s]"), singleValueNPY("<M8[ms]")
	config := engine.Config{BatchSize: 1, Options: storage.Options{Cache: t.TempDir()}}
	_, err := concatFiles(t, "at.npy", seconds, milliseconds, singleValueNPY("<i8")).Open(t.Context(), config)
	if err == nil || !strings.Contains(err.Error(), "plain numbers of an unknown unit in source 2") {
		t.Errorf("got error %v, want one about plain numbers in source 2", err)
	}
	b := readConcatenatedRows(t, storage.Options{}, []int{0, 1, 2}, "at.npy", seconds, milliseconds, seconds)
	if got := batch.Append([]int64(nil), b.Layout.At(b.Slab, 0)); !slices.Equal(got, []int64{5000, 5, 5000}) {
		t.Errorf("with times in all sources, timestamps = %v, want [5000 5 5000]", got)
	}
}
