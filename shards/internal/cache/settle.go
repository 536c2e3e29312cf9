package cache

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// MaxSettled is the size of the largest data set that settle reads. Tests change it.
var MaxSettled = int64(256 << 20)

// settle reads all rows if only they tell which type holds a column exactly, and changes types.
// Larger data keeps its types, and gets a note or a fault when a row doesn't fit.
func (s *scan) settle(ctx context.Context) error {
	types, unsure := s.types, map[string]*needs{}
	for _, c := range types {
		if c.Unsure && s.wanted.Has(c.Name) {
			unsure[c.Name] = &needs{types: []batch.Type{batch.Float64, batch.Int64, batch.Uint64}}
		}
	}
	if len(unsure) == 0 || bytesOf(s.members) > MaxSettled {
		return nil
	}
	var mu sync.Mutex
	err := s.surveyAll(ctx, s.members, func(int) {}, func(_ int, columns []format.Column) {
		mu.Lock()
		defer mu.Unlock()
		for _, c := range columns {
			if n := unsure[c.Name]; n != nil {
				n.add(c)
			}
		}
	})
	for i, c := range types {
		if unsure[c.Name] != nil {
			unsure[c.Name].apply(&types[i])
		}
	}
	return err
}

// needs describes the rows of a column.
type needs struct {
	types []batch.Type  // that hold all numbers, the best first
	unit  time.Duration // the finest that holds all times
	json  bool          // whether inner lists differ in length
}

func (n *needs) add(c format.Column) {
	switch {
	case c.Kind == ipcfile.JSON:
		n.json = true
	case c.Unit != 0:
		n.unit = max(n.unit, c.FinestUnit())
	default:
		n.types = slices.DeleteFunc(n.types, func(t batch.Type) bool { return !c.Fits(t) })
	}
}

func (n *needs) apply(c *format.Column) {
	switch {
	case c.Kind != ipcfile.Number:
	case n.json:
		c.Type, c.Shape, c.Kind = batch.Uint8, []int{-1}, ipcfile.JSON
	case n.unit > c.Unit:
		c.Note = fmt.Sprintf("column %q: its times count units of %v, since some are out of range in units of %v: finer digits are cut", c.Name, n.unit, c.Unit)
		c.Unit = n.unit
	case c.Type == batch.Float64 && len(n.types) > 0:
		c.Type = n.types[0]
	}
}

// surveyAll calls Survey for several members at a time, and ended after each. Their warnings are
// left to decode.
func (s *scan) surveyAll(ctx context.Context, members []member, ended func(i int), look func(i int, columns []format.Column)) error {
	var done, rows atomic.Int64
	size := func(i int) int64 { return inputOf(members[i].Part) }
	return pass(format.WithWarn(ctx, func(string) {}), len(members), Workers(s.where(), len(members), bytesOf(members)), size, func(ctx context.Context, i int) error {
		_, n, err := Survey(ctx, members[i].Part, func(columns []format.Column, _ int) { look(i, columns) })
		if err == nil {
			ended(i)
		}
		s.progress(Progress{Source: s.path, Done: int(done.Add(1)), Parts: len(members), Rows: int(rows.Add(int64(n)))})
		return err
	})
}
