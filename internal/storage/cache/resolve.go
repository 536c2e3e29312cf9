package cache

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
)

// MaxResolveBytes is the size of the largest dataset that is read in full to resolve ambiguous column types. Tests
// override it.
var MaxResolveBytes = int64(256 << 20)

// resolveTypes reads all rows to choose exact types for the columns marked Unsure, and updates s.types. A dataset
// larger than MaxResolveBytes keeps its declared types, and a value that does not fit later causes a warning or an
// error.
func (s *scan) resolveTypes(ctx context.Context) error {
	types, unsure := s.types, map[string]*typeConstraints{}
	for _, c := range types {
		if c.Unsure && s.wanted.Has(c.Name) {
			unsure[c.Name] = newTypeConstraints()
		}
	}
	if len(unsure) == 0 || totalPartBytes(s.parts) > MaxResolveBytes {
		return nil
	}
	var mu sync.Mutex
	err := s.visitBlocks(ctx, s.parts, func(int) {}, func(_ int, columns []format.Column) {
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

// typeConstraints accumulates the requirements that a column's values place on its type.
type typeConstraints struct {
	types     []batch.Type  // numeric types that can represent every value so far, in order of preference
	unit      time.Duration // finest time unit that can represent every value so far
	needsJSON bool          // whether JSON is required, because nested lists are null or vary in length
}

func newTypeConstraints() *typeConstraints {
	return &typeConstraints{types: []batch.Type{batch.Float64, batch.Int64, batch.Uint64}}
}

// add tightens the constraints so that they cover the values in c.
func (n *typeConstraints) add(c format.Column) {
	switch {
	case c.Kind == ipcfile.JSON, c.HasNullLists():
		n.needsJSON = true
	case c.Unit != 0:
		n.unit = max(n.unit, c.FinestUnit())
	default:
		n.types = slices.DeleteFunc(n.types, func(t batch.Type) bool { return !c.Fits(t) })
	}
}

// apply changes the type of c, if necessary, to satisfy the constraints.
func (n *typeConstraints) apply(c *format.Column) {
	switch {
	case c.Kind != ipcfile.Number && c.Kind != ipcfile.Bool:
	case n.needsJSON:
		c.Type = batch.Uint8
		c.Shape = []int{-1}
		c.Kind = ipcfile.JSON
	case c.Unit != 0 && n.unit > c.Unit: // see format.Column.LooseUnit
		c.Note = fmt.Sprintf("column %q: times are stored in units of %v because some values are out of range in units of "+
			"%v; finer precision is lost", c.Name, n.unit, c.Unit)
		c.Unit = n.unit
	case c.Type == batch.Float64 && len(n.types) > 0:
		c.Type = n.types[0]
	}
}

// visitBlocks reads parts in parallel. It calls visit for each block of rows in parts[i], and onPartDone after the
// last block. Warnings are suppressed, because decoding reports them later.
func (s *scan) visitBlocks(ctx context.Context, parts []listedPart, onPartDone func(i int), visit func(i int, columns []format.Column)) error {
	var done, rows atomic.Int64
	size := func(i int) int64 { return inputBytes(parts[i].Part) }
	workers := Workers(ctx, s.sourceDir(), len(parts), totalPartBytes(parts))
	return progress.ForEach(ctx, len(parts), workers, nil, size, func(ctx context.Context, i int) error {
		_, n, err := decode.InferSchema(ctx, note.Discard, parts[i].Part, func(columns []format.Column, _ int) { visit(i, columns) })
		if err == nil {
			onPartDone(i)
		}
		s.report(progress.Report{Source: s.path, Done: int(done.Add(1)), Parts: len(parts), Rows: int(rows.Add(int64(n)))})
		return err
	})
}
