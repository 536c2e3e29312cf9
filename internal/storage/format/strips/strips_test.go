package strips

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// Copy and Floats must match a scalar implementation for every row size, and must not write to the gaps between
// output rows.
func TestCopyAndFloatsMatchScalarCode(t *testing.T) {
	const rowSize, from, stride = 200, 8, 190
	all := make([]byte, 37*rowSize)
	rand.NewChaCha8([32]byte{}).Read(all)
	var rows []Row
	for at := 0; at < len(all); at += rowSize {
		rows = append(rows, At(all[at:]))
	}
	for size := 1; size < stride; size++ {
		ahead := Ahead{rows[:size%len(rows)], rowSize}
		got, want := make([]byte, len(rows)*stride), make([]byte, len(rows)*stride)
		for i, row := range rows {
			copy(want[i*stride:], row.Bytes(from, size))
		}
		if Copy(got, stride, rows, from, size, ahead); !bytes.Equal(got, want) {
			t.Errorf("Copy of %d bytes differs", size)
		}
		for _, typ := range []batch.Type{batch.Int16, batch.Int32, batch.Int64, batch.Float64} {
			got, want := make([]float32, len(got)), make([]float32, len(got))
			Floats(got, stride, rows, from, size&^7, typ, ahead)
			convertScalar(want, stride, rows, from, size&^7, typ)
			if !bytes.Equal(batch.Values("", got).Data, batch.Values("", want).Data) {
				t.Errorf("Floats of %d bytes of %v differs", size&^7, typ)
			}
		}
	}
}

// Split must transpose rows into columns, and Join must transpose them back. Neither may write outside its
// destination range.
func TestSplitJoinRoundTrip(t *testing.T) {
	const stride, begin = 40, 8
	for _, size := range []int{4, 8} {
		for n := range 40 {
			t.Run(fmt.Sprintf("%d rows with values of %d bytes", n, size), func(t *testing.T) {
				all := make([]byte, n*stride)
				for i := range all {
					all[i] = byte(rand.Uint32())
				}
				var rows []Row
				want, joined := make([]byte, len(all)), make([]byte, len(all))
				for i := range n {
					rows = append(rows, At(all[i*stride:]))
					copy(want[i*stride+begin:][:Size], all[i*stride+begin:])
				}
				var columns, split [][]byte
				for range Size / size {
					columns = append(columns, make([]byte, (n+1)*size))
				}
				Split(columns, rows, begin, size, n%2 == 1, Ahead{rows, stride})
				Fence()
				for i, c := range columns {
					column := make([]byte, len(c))
					for row := range n {
						copy(column[row*size:], all[row*stride+begin+i*size:][:size])
					}
					if !bytes.Equal(c, column) {
						t.Errorf("column %d is %v, want %v", i, c, column)
					}
					split = append(split, c[:n*size])
				}
				if n > 0 {
					Join(joined[begin:], stride, split, size)
				}
				if !bytes.Equal(joined, want) {
					t.Errorf("the rows are %v, want %v", joined, want)
				}
			})
		}
	}
}
