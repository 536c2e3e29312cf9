package view

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/rows/partial"
)

// rowGatherer collects the rows of one batch from several tables. Call add for each row, then call read to fetch the
// rows with one read per table.
type rowGatherer struct {
	refs []rowRef // one entry per call to add, in order

	// The remaining slices have one entry per table.
	tables  []*sourceTable
	rows    [][]int          // the row numbers to read from the table
	batches []*batch.Batch   // the result of read; nil if the table has no rows to read
	adapted [][]batch.Column // the batch's columns after conversion (adapt.go); nil if nothing is converted
	pieces  []stream.Pieces  // set only for streams
}

// rowRef locates a row among the batches read from several tables.
type rowRef struct {
	table  int // index of the table
	row    int // index of the row within that table's batch
	sample int // dataset index of the sample that needs the row
}

// newRowGatherer returns an empty rowGatherer for s's tables, with space preallocated for capacity rows.
func (s *schema) newRowGatherer(capacity int) *rowGatherer {
	return &rowGatherer{
		refs:    make([]rowRef, 0, capacity),
		tables:  s.tables,
		rows:    make([][]int, len(s.tables)),
		batches: make([]*batch.Batch, len(s.tables)),
		pieces:  make([]stream.Pieces, len(s.tables)),
	}
}

// add queues a row of the dataset s for reading. sample is the training sample that needs the row, to which any read
// error is attributed. With sequence packing, a sample may need several rows.
func (g *rowGatherer) add(s *Set, row, sample int) {
	leaf, tableRow := s.resolveSample(row)
	i := leaf.table.index
	if g.rows[i] == nil {
		g.rows[i] = make([]int, 0, cap(g.refs)/len(g.tables))
	}
	g.refs = append(g.refs, rowRef{table: i, row: len(g.rows[i]), sample: sample})
	g.rows[i] = append(g.rows[i], tableRow)
}

// tableRow returns the index of the referenced row within its source table.
func (g *rowGatherer) tableRow(ref *rowRef) int { return g.rows[ref.table][ref.row] }

// read fetches all queued rows, normally one table at a time. A table's first read runs in its own goroutine because it
// may block on a download.
func (g *rowGatherer) read(ctx context.Context, step batch.Step) error {
	if len(g.tables) == 1 {
		return g.readTable(ctx, step, 0)
	}
	var firstReads errgroup.Group
	for i, t := range g.tables {
		if len(g.rows[i]) == 0 {
			continue
		}
		if !t.hasBeenRead.Load() {
			firstReads.Go(func() error {
				defer t.hasBeenRead.Store(true)
				return g.readTable(ctx, step, i)
			})
			continue
		}
		if err := g.readTable(ctx, step, i); err != nil {
			_ = firstReads.Wait() // the goroutines write to g, so let them finish; one error is enough
			return err
		}
	}
	return firstReads.Wait()
}

// readTable reads the requested rows of table i into g.batches[i].
func (g *rowGatherer) readTable(ctx context.Context, step batch.Step, i int) (err error) {
	t := g.tables[i]
	requested := step.Samples
	step.Samples = g.rows[i]
	if buildsFinalBatch := t.readMode == Direct; !buildsFinalBatch {
		// The Reader copies these rows into the final batch. Padded and Groups describe only that final batch.
		step.Padded, step.Groups = 0, nil
	}
	if custom := t.customSource(); custom != nil {
		defer custom.readTime.Start().Stop() // measure the time spent in user code
	}
	if t.stream != nil {
		g.batches[i], g.pieces[i], err = t.stream.Read(ctx, step)
	} else {
		g.batches[i], err = t.read(ctx, step)
	}
	return partial.Map[batch.SampleError](err, g.rows[i], requested, func(err error) error { return g.translateRowError(i, err) })
}

// translateRowError converts an error about a row of table i into one about the sample that requested the row. It
// returns other errors unchanged, including those about a missing or corrupt file.
func (g *rowGatherer) translateRowError(i int, err error) error {
	rowErr, isRowError := errors.AsType[*batch.SampleError](err)
	if !isRowError || isLostFile(err) {
		return err
	}
	badRow := rowErr.Sample
	request := slices.IndexFunc(g.refs, func(ref rowRef) bool { return ref.table == i && g.tableRow(&ref) == badRow })
	if request < 0 {
		// No sample requested that row. Opaque hides the SampleError, which would mark the wrong sample as bad.
		return fmt.Errorf("the dataset reported an error for a sample that was not requested: %w; "+
			"the Sample field of a SampleError must be one of Step.Samples", fault.Opaque(err))
	}
	cause := rowErr.Err
	if g.tables[i].passthrough != nil { // the error comes from the user's Data.Read, so report its row number too
		cause = fmt.Errorf("row %d of the dataset: %w", badRow, cause)
	}
	return &batch.SampleError{Sample: g.refs[request].sample, Err: cause}
}

// errorAt returns a batch.SampleError whose message begins with the file and row of ref.
func (g *rowGatherer) errorAt(ref *rowRef, format string, args ...any) error {
	t, row := g.tables[ref.table], g.tableRow(ref)
	err := fmt.Errorf("%s: row %d of %s: %s", t.File(row), row, t.name, fmt.Sprintf(format, args...))
	return &batch.SampleError{Sample: ref.sample, Err: err}
}

// column returns the data that each table supplied for the given output column. The entry for a table that was not read
// is the zero value.
func (g *rowGatherer) column(outputIndex int) []listColumn {
	byTable := make([]listColumn, len(g.tables))
	for i, t := range g.tables {
		if g.adapted != nil && g.adapted[i] != nil {
			byTable[i] = newListColumn(g.adapted[i][t.columnMap[outputIndex]])
		} else if g.batches[i] != nil {
			byTable[i] = g.tableColumn(i, t.columnMap[outputIndex])
		}
	}
	return byTable
}

// tableColumn returns the given column of the batch that was read from table i.
func (g *rowGatherer) tableColumn(i, column int) listColumn {
	t, b := g.tables[i], g.batches[i]
	// Packing may extend the table's schema with columns that the table does not store. They read as empty lists.
	if schema := t.adapted; schema != nil && column >= len(b.Layout.Fields()) {
		return emptyLists(schema[column], len(g.rows[i]))
	}
	return newListColumn(b.Layout.At(b.Slab, column))
}

// release frees the batches that were read from the tables.
func (g *rowGatherer) release() {
	for _, b := range g.batches {
		if b != nil {
			b.Release()
		}
	}
}
