package cache

import (
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// A data set can have a million small files. They are decoded together, since each part takes
// a few files in the cache, and time whenever the data set is opened.
const joinedBytes = 16 << 20 // of a joined part, at most

// JoinedParts is how many parts are left, at least. An interleaved order reads 128 at a time, and
// the cache may have no room for more. Tests change it.
var JoinedParts = int64(1000)

// joinSmall joins small parts that follow each other. That also decides the shard boundaries, so the
// rule must not change. earlier, unless it is nil, returns the length of a range to keep, or 0.
func joinSmall(parts []listedPart, earlier func(first int) int) (joined []partRange) {
	if earlier == nil {
		earlier = func(int) int { return 0 }
	}
	limit := min(joinedBytes, bytesOf(parts)/JoinedParts)
	for r := (partRange{}); r.first < len(parts); r.first = r.end {
		first, size := &parts[r.first], parts[r.first].Bytes
		fits := func(p *listedPart) bool {
			return size+p.Bytes <= limit && first.File.Name == "" && p.File.Name == "" && (first.Rows < 0) == (p.Rows < 0) && slices.EqualFunc(first.Columns, p.Columns, sameInFile)
		}
		r.end += earlier(r.first)
		if r.end == r.first {
			for r.end++; r.end < len(parts) && fits(&parts[r.end]) && earlier(r.end) == 0; r.end++ {
				size += parts[r.end].Bytes
			}
		}
		joined = append(joined, r)
	}
	return joined
}

// sameInFile reports whether two columns have the same name, and the same type in their files.
func sameInFile(a, b format.Column) bool {
	a, b = a.WithoutLooseUnit(), b.WithoutLooseUnit()
	return decode.SameType(&a, &b)
}
