package mutate

import (
	"bytes"
	"reflect"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestCopiesAreCorruptedDeterministically(t *testing.T) {
	for _, size := range []int{8, 13, 5000} {
		file := make([]byte, size)
		copies := func(seed uint64) (all [][]byte) {
			for what, damaged := range Copies(file, seed, 200) {
				if bytes.Equal(damaged, file) {
					t.Errorf("%d bytes, %s: the copy is intact", size, what)
				}
				all = append(all, damaged)
			}
			return all
		}
		if first := copies(1); len(first) != 200 || !reflect.DeepEqual(first, copies(1)) || reflect.DeepEqual(first, copies(2)) {
			t.Errorf("%d bytes: %d copies, want 200 that depend on the seed alone", size, len(first))
		}
		if !bytes.Equal(file, make([]byte, size)) {
			t.Errorf("%d bytes: the original has changed", size)
		}
	}
}
