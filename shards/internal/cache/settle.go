package cache

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// MaxSettled is the size of the largest data set that settle reads. Tests change it.
var MaxSettled = int64(256 << 20)

// settle reads all rows if only they tell which type holds a column exactly, and changes types.
// Larger data keeps its types, and gets a note or a fault when a row doesn't fit.
func (d *dataset) settle(ctx context.Context, parts []format.Part, types []format.Column) error {
	unsure := map[string]*needs{}
	for _, c := range types {
		if c.Unsure && d.wanted.Has(c.Name) {
			unsure[c.Name] = &needs{types: []batch.Type{batch.Float64, batch.Int64, batch.Uint64}}
		}
	}
	if len(unsure) == 0 || d.bytes() > MaxSettled {
		return nil
	}
	var mu sync.Mutex
	err := d.surveyAll(ctx, parts, func(_ int, columns []format.Column) {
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

// surveyAll calls Survey for several parts at a time. Their warnings are left to decode.
func (d *dataset) surveyAll(ctx context.Context, parts []format.Part, look func(part int, columns []format.Column)) error {
	group, ctx := errgroup.WithContext(format.WithWarn(ctx, func(string) {}))
	size := int64(0)
	for _, p := range parts {
		size += p.Bytes
	}
	group.SetLimit(Workers(d.path, len(parts), size))
	var done, rows atomic.Int64
	for i, p := range parts {
		group.Go(func() error {
			_, n, err := Survey(ctx, p, func(columns []format.Column, _ int) { look(i, columns) })
			d.progress(Progress{Source: d.path, Done: int(done.Add(1)), Parts: len(parts), Rows: int(rows.Add(int64(n)))})
			return err
		})
	}
	return group.Wait()
}
