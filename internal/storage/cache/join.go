package cache

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// maxJoinedBytes limits the size of a chunk made by joining small parts. A dataset may have a million small files,
// and every chunk costs several cache files and adds to the time it takes to open the dataset.
const maxJoinedBytes = 16 << 20

// MinJoinedChunks limits the joining of small parts: a joined chunk holds at most 1/MinJoinedChunks of the data. An
// interleaved order reads 128 chunks at a time, and all of them must fit in the cache. Tests override this value.
var MinJoinedChunks = int64(1000)

// joinSmallParts groups consecutive small parts into ranges. The result also determines the shard boundaries, so the
// rule must not change. If presetLen is not nil, it can force the length of the range that starts at index first, or
// return 0 to apply the normal rule.
func joinSmallParts(parts []listedPart, presetLen func(first int) int) (joined []partRange) {
	if presetLen == nil {
		presetLen = func(int) int { return 0 }
	}
	limit := min(maxJoinedBytes, totalPartBytes(parts)/MinJoinedChunks)
	for r := (partRange{}); r.first < len(parts); r.first = r.end {
		first, size := &parts[r.first], parts[r.first].Bytes
		fits := func(p *listedPart) bool {
			refersToFile := first.File.Name != "" || p.File.Name != ""
			if refersToFile || size+p.Bytes > limit {
				return false
			}
			return haveSameLayout(first, p)
		}
		r.end += presetLen(r.first)
		if r.end == r.first {
			for r.end++; r.end < len(parts) && fits(&parts[r.end]) && presetLen(r.end) == 0; r.end++ {
				size += parts[r.end].Bytes
			}
		}
		joined = append(joined, r)
	}
	return joined
}

// haveSameLayout reports whether parts a and b declare the same columns, and either both or neither declare a row count.
func haveSameLayout(a, b *listedPart) bool {
	return (a.Rows < 0) == (b.Rows < 0) && slices.EqualFunc(a.Columns, b.Columns, sameFileType)
}

// sameFileType reports whether columns a and b have the same name and type, ignoring time units that appear only in
// file metadata.
func sameFileType(a, b format.Column) bool {
	a, b = a.WithoutLooseUnit(), b.WithoutLooseUnit()
	return decode.SameType(&a, &b)
}
