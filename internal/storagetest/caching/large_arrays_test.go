package caching_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

func TestLargeArraysAreFetchedInSlices(t *testing.T) {
	long.Test(t)
	if testing.Short() {
		t.Skip("it needs files of 64 MiB")
	}
	const rows, width = 16385, 1024
	values := make([]uint32, rows*width)
	for i := range values {
		values[i] = uint32(i)
	}
	data := batch.Values("", values).Data
	npy := func(fortran string, rows int) []byte {
		header := fmt.Sprintf("{'descr': '<u4', 'fortran_order': %s, 'shape': (%d, %d), }", fortran, rows, width)
		return append(fmt.Appendf(nil, "\x93NUMPY\x01\x00\x76\x00%-117s\n", header), data[:4*rows*width]...)
	}
	server := serveFiles(t, map[string][]byte{
		"x_0.npy": npy("False", rows), "x_1.npy": npy("False", 3), "fortran.npy": npy("True", rows),
		"x.bin": slices.Concat(data, []byte("rest")),
	})
	for _, c := range []struct {
		name          string
		opts          storage.Options
		shards, units []int // expected sizes, on which saved iterator states depend
	}{
		{"x_{0,1}.npy", storage.Options{}, []int{rows, 3}, []int{8192, 8193, 3}},
		{"x.bin", storage.Options{TokenType: batch.Uint32}, []int{rows}, []int{8192, 8193}},
		{"fortran.npy", storage.Options{}, []int{rows}, []int{rows}},
	} {
		url := server.URL + "/" + c.name
		for _, path := range []string{url, storagetest.WriteIndex(t, url, filepath.Join(t.TempDir(), "index"), c.opts)} {
			table := storagetest.MustOpen(t, path, storagetest.QuietOptions(t, c.opts))
			if !slices.Equal(table.Rows(), c.shards) || !slices.Equal(table.Units(), c.units) {
				t.Errorf("%s: got the shards %v and the units %v", path, table.Rows(), table.Units())
			} else if len(c.units) == 1 {
				continue
			}
			for _, row := range []int{8192, rows - 1, 8191} {
				server.Reset()
				b, err := table.Read(t.Context(), batch.Step{Samples: []int{row}})
				if err != nil {
					t.Fatal(err)
				}
				if got := batch.View[uint32](b.Layout.At(b.Slab, 0)); !slices.Equal(got, values[row*width:][:width]) || server.Bytes("") > 33<<20 {
					t.Errorf("%s: row %d begins with %d, and took %d bytes", path, row, got[0], server.Bytes(""))
				}
				b.Release()
			}
		}
	}
}
