package footprint

import (
	"fmt"
	"math/rand/v2"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

const chunkRows, chunkBytes = 1000, 1 << 30

// fakeTable is a Table whose chunks all have the same size.
type fakeTable struct {
	Table
	name   string
	chunks int
}

func (t fakeTable) Chunks() (chunks []Chunk) {
	for i := range t.chunks {
		chunks = append(chunks, Chunk{Dir: fmt.Sprint(t.name, i), Rows: chunkRows, Bytes: chunkBytes})
	}
	return chunks
}

func TestPeakCacheUsageDependsOnReadOrder(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	a, b := fakeTable{name: "a", chunks: 10}, fakeTable{name: "b", chunks: 10}
	for name, c := range map[string]struct {
		tables []Table
		steps  int
		row    func(step int) int // returns the row that a step reads from each table
		want   int64              // the expected peak, in chunks
	}{
		"sequential":         {[]Table{a}, 10_000, func(step int) int { return step }, 1},
		"shuffled":           {[]Table{a}, 10_000, func(int) int { return random.IntN(10_000) }, 10},
		"two sources":        {[]Table{a, nil, b}, 10_000, func(step int) int { return step }, 2},
		"one source twice":   {[]Table{a, a}, 10_000, func(step int) int { return step }, 1},
		"begins in a chunk":  {[]Table{a}, 10_000, func(step int) int { return (step + 500) % 10_000 }, 1},
		"long sequential":    {[]Table{fakeTable{chunks: 50_000}}, 5e7, func(step int) int { return step }, 1},
		"shuffle of so many": {[]Table{fakeTable{chunks: 50_000}}, 5e7, func(int) int { return random.IntN(5e7) }, 50_000},
	} {
		steps := func(yield func([]int) bool) {
			for step := 0; step < c.steps && yield([]int{c.row(step)}); step++ {
			}
		}
		peak := NewMeter(c.tables).Peak(steps, func(samples []int, visit func(table, row int)) {
			for i := range c.tables {
				visit(i, samples[0])
			}
		})
		if peak/chunkBytes != c.want {
			t.Errorf("%s needs %d chunks at a time, want %d", name, peak/chunkBytes, c.want)
		}
	}
}
