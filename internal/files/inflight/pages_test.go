package inflight

import (
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

func TestByteRangesInSamePageAreMerged(t *testing.T) {
	const size = 64 * pageSize
	data, err := mmap.Anonymous(size)
	if err != nil {
		t.Fatal(err)
	}
	defer mmap.Free(data)
	file := &Mapped{Data: data}
	pages := Pages{Limiter: FromContext(t.Context()), Cold: true}
	for range 2 {
		for cell := range slices.Chunk(data, 8) {
			pages.Add(file, cell)
		}
		if want := []byteRange{{file, 0, maxRangeBytes}, {file, maxRangeBytes, size}}; len(pages.ranges) != 64 || !slices.Equal(coalesce(pages.ranges, pageSize), want) {
			t.Fatalf("the cells of 64 pages take %d parts, or don't cover the file", len(pages.ranges))
		}
		if err := pages.Load(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}
