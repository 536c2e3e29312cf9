// Package mutate generates corrupted copies of valid files, for testing parsers.
package mutate

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"slices"
)

// Copies yields n corrupted copies of file, each with a description of the mutation. file must be at least 8 bytes
// long. The copies are deterministic for a given seed, and the caller may retain them.
//
// Each copy differs from file, but may still be valid, since most formats have no checksum.
func Copies(file []byte, seed uint64, n int) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		r := rand.New(rand.NewPCG(seed, uint64(len(file))))
		for left := n; left > 0; {
			description, damaged := corrupt(r, bytes.Clone(file))
			if bytes.Equal(damaged, file) {
				continue
			}
			left--
			if !yield(description, damaged) {
				return
			}
		}
	}
}

// corrupt applies one random mutation to file in place. It returns a description of the mutation, and the resulting
// bytes.
func corrupt(r *rand.Rand, file []byte) (description string, damaged []byte) {
	// Favor the start and end of the file, because headers and footers contain most sizes and offsets.
	edge := r.IntN(min(len(file), 1024))
	offset := pick(r, edge, len(file)-1-edge, r.IntN(len(file)))
	switch r.IntN(12) {
	case 0:
		return fmt.Sprintf("truncated to %d bytes", offset), file[:offset:offset]
	case 1:
		end := min(len(file), offset+1+r.IntN(16))
		return fmt.Sprintf("bytes %d to %d removed", offset, end), slices.Clip(slices.Delete(file, offset, end))
	case 2, 3, 4:
		offset = min(offset, len(file)-4) &^ 3
		v := pick[int32](r, 0, -1, 1<<24, math.MaxInt32, math.MinInt32, r.Int32N(64))
		binary.LittleEndian.PutUint32(file[offset:], uint32(v))
		return fmt.Sprintf("int32 at %d set to %d", offset, v), file
	case 5, 6:
		offset = min(offset, len(file)-8) &^ 7
		v := pick[int64](r, 0, -1, 1<<31, 1<<40, math.MaxInt64, math.MinInt64)
		binary.LittleEndian.PutUint64(file[offset:], uint64(v))
		return fmt.Sprintf("int64 at %d set to %d", offset, v), file
	default:
		file[offset] = pick(r, 0, 0xff, file[offset]+1, file[offset]-1, file[offset]^1<<r.IntN(8), byte(r.Uint32()))
		return fmt.Sprintf("byte at %d set to %#x", offset, file[offset]), file
	}
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }
