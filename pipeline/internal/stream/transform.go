package stream

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards"
)

// This file calls the user's transform, and validates its output. The input rows come from a window, a chunk
// of rows that are loaded and shuffled together. A foreign transform runs in another process, such as a Python
// worker.

// TransformBatch contains the input rows for one call of the transform.
type TransformBatch struct {
	*batch.Batch
	stream  *Stream
	origins []origin // the file, row number and seed of each row
	inputs  []int    // the input row of each output row, if the transform has called SetInputs
	leftOut []string // the array columns that the transform computed, but did not return
}

// Stream returns the stream that has read the rows.
func (c *TransformBatch) Stream() *Stream { return c.stream }

// Seed returns the seed of row i.
func (c *TransformBatch) Seed(i int) uint64 { return c.origins[i].seed }

// Origin returns the file that has row i, and the number of the row there.
func (c *TransformBatch) Origin(i int) (file string, row int) {
	return c.stream.locateRow(c.origins[i])
}

// Skip counts row i as bad. It returns an error if Options.SkipBad doesn't allow that.
func (c *TransformBatch) Skip(i int, why error) error {
	return c.stream.files.Skip(c.origins[i].file, c.origins[i].row, why)
}

// result holds the output of one call of the transform. Without a transform, it holds the stored rows
// themselves. It owns its memory.
type result struct {
	columns []batch.Column
	nulls   map[string][]batch.Null // nil after a transform
	origins []origin                // one for each input row
	inputs  []int                   // see TransformBatch.SetInputs; nil if the transform hasn't called it
	leftOut []string                // see TransformBatch.LeaveOut

	// addedBytes is the size of the optional columns that the stream's first documents did not have. Earlier releases
	// dropped such columns. To keep their saved states valid, the size limits for packing exclude these bytes.
	addedBytes int

	provenance // traces the output rows to their inputs, for saved states

	storedOrderOnce sync.Once
	storedOrder     []batch.Column // the columns in the file's order, if the reader reordered them; see hashedColumns

	locateOnce sync.Once
	located    []batch.Origin // origins in the form that is reported to the user, cached by locateAll
}

func (r *result) rows() int {
	if len(r.columns) == 0 {
		return 0
	}
	return r.columns[0].Rows
}

// bytes returns the size of the values of all columns.
func (r *result) bytes() int {
	size := 0
	for _, c := range r.columns {
		size += len(c.Data)
	}
	return size
}

// transform reads some rows of a window, and transforms them. If the transform rejects a row with a
// batch.SampleError, and Options.SkipBad allows it, the call is repeated without that row.
func (s *Stream) transform(ctx context.Context, w *window, rows []int) (*result, error) {
	for len(rows) > 0 {
		input, err := s.read(ctx, w, rows)
		if err != nil {
			return nil, err
		}
		if s.Transform == nil || len(input.origins) == 0 {
			return &result{columns: columnsOf(input.Batch), nulls: input.Nulls, origins: input.origins}, nil
		}
		r, err := s.call(ctx, input)
		bad, isBad := errors.AsType[*batch.SampleError](err)
		canSkip := isBad && !fault.IsPassing(err) // a transient error is not the row's fault
		if !canSkip || ctx.Err() != nil {
			return r, err
		}
		i := slices.IndexFunc(input.origins, func(o origin) bool { return o.sample() == bad.Sample })
		if i < 0 {
			return nil, fmt.Errorf("%w; SampleError.Sample must be one of the values in Rows.Samples", fault.Opaque(err))
		}
		if err := input.Skip(i, fmt.Errorf("transform %s failed: %w", s.Name, bad.Err)); err != nil {
			return nil, err
		}
		rows = slices.DeleteFunc(slices.Clone(rows), func(row int) bool { return w.originOf(row) == input.origins[i] })
	}
	return new(result), nil
}

// columnsOf returns views of all columns of a batch.
func columnsOf(b *batch.Batch) []batch.Column {
	columns := make([]batch.Column, len(b.Layout.Fields()))
	for i := range columns {
		columns[i] = b.Layout.At(b.Slab, i)
	}
	return columns
}

// call runs the user's transform on c, checks its result, and releases c. A panic becomes an error.
func (s *Stream) call(ctx context.Context, c *TransformBatch) (*result, error) {
	defer c.Release()
	r := &result{origins: c.origins}
	finished := make(chan error, 1)
	go func() { // a separate goroutine, since the transform may call runtime.Goexit
		// This error remains only if the transform neither returns nor panics.
		err := errors.New("the transform called runtime.Goexit")
		defer func(began time.Time) {
			if p := recover(); p != nil {
				err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
			}
			s.Transforming.Add(int64(time.Since(began)))
			finished <- err
		}(time.Now())
		columns, callErr := s.Transform(ctx, c)
		if callErr == nil {
			callErr = checkColumns(columns)
		}
		if callErr == nil {
			callErr = c.checkInputs(columns)
		}
		if callErr == nil && !s.Foreign {
			columns = cloneColumns(columns)
		}
		r.inputs = c.inputs
		r.leftOut = c.leftOut
		r.columns = columns
		err = callErr
	}()
	if err := <-finished; err != nil {
		return nil, fmt.Errorf("pipeline: transform %s failed on rows of file %s: %w", s.Name, s.files.Path(c.origins[0].file), err)
	}
	return r, nil
}

// checkColumns checks the result of the transform.
func checkColumns(columns []batch.Column) error {
	for _, c := range columns {
		if c.Rows != columns[0].Rows {
			return fmt.Errorf("the transform returned %d rows in column %q, but %d rows in column %q; "+
				"all columns must have the same number of rows", columns[0].Rows, columns[0].Name, c.Rows, c.Name)
		}
		if _, err := batch.NewLayout([]batch.Field{c.Field}, 0); err != nil {
			return err
		}
		if !isWellFormed(c) {
			return fmt.Errorf("the data or offsets of column %q do not match its row count %d; "+
				"create the column with batch.Values or batch.Ragged", c.Name, c.Rows)
		}
	}
	return nil
}

// cloneColumns copies the result of the transform, because the transform or the input batch may reuse its
// memory.
func cloneColumns(columns []batch.Column) []batch.Column {
	clones := make([]batch.Column, len(columns))
	for i, c := range columns {
		clones[i] = batch.Column{Field: c.Field, Rows: c.Rows, Data: alignedCopy(c.Data), Offsets: slices.Clone(c.Offsets)}
	}
	return clones
}

// alignedCopy returns a copy of some bytes that is aligned for every element type.
func alignedCopy(data []byte) []byte {
	clone := batch.Values("", make([]int64, (len(data)+7)/8)).Data[:len(data)]
	copy(clone, data)
	return clone
}

// isWellFormed reports whether the data and offsets of a column match its number of rows.
func isWellFormed(c batch.Column) bool {
	if !c.Ragged() {
		return c.Rows >= 0 && len(c.Data) == c.Rows*c.RowBytes()
	}
	if c.Rows < 0 || len(c.Offsets) != c.Rows+1 {
		return c.Rows == 0 && len(c.Data) == 0 // only an empty column may omit its offsets
	}
	if c.Offsets[0] != 0 || !slices.IsSorted(c.Offsets) {
		return false
	}
	return int(c.Offsets[c.Rows])*c.Item().RowBytes() == len(c.Data)
}

// conformColumns puts the columns of a result into the stream's order, so that later code can find them by index.
// It fails if a required column is missing or has a different type.
//
// With packing, the order is: the tokens, the other per-token columns, and the columns of Packing.Keep. Any other
// column is dropped. Without packing, an extra column is an error.
func (s *Stream) conformColumns(r *result) error {
	isUnprocessed := s.Transform == nil && s.packing == nil
	if r.rows() == 0 || isUnprocessed {
		return nil
	}
	columns := make([]batch.Column, s.numTokenColumns(), len(s.columns))
	for i, want := range s.columns[:len(columns)] {
		k := slices.IndexFunc(r.columns, func(c batch.Column) bool { return c.Name == want.Name })
		mayBeOptional := s.packing != nil && i > 0 // column 0 contains the tokens
		switch {
		case k >= 0 && s.fits(r.columns[k].Field, want.Field):
			columns[i] = r.columns[k]
		case mayBeOptional && s.lacksOptional(r, want.Name):
			columns[i] = emptyColumn(want.Field, r.rows())
		default:
			return s.columnMismatchError(r)
		}
		if i >= len(columns)-s.added { // the last s.added per-token columns are optional ones that were discovered late
			r.addedBytes += len(columns[i].Data)
		}
	}
	if s.packing == nil && len(r.columns) > len(columns) {
		return s.columnMismatchError(r)
	}
	if s.keepsColumns() {
		kept, err := s.keptColumns(r)
		if err != nil {
			return err
		}
		columns = append(columns, kept...)
	}
	if s.packing != nil {
		s.reportLeftOut(r)
	}
	r.columns = columns
	return nil
}

// reportLeftOut calls Packing.LeftOut for the arrays of a result that aren't packed.
func (s *Stream) reportLeftOut(r *result) {
	for _, name := range r.leftOut {
		s.packing.LeftOut(name)
	}
	for _, c := range r.columns {
		isPacked := slices.ContainsFunc(s.columns, func(packed shards.Column) bool { return packed.Name == c.Name })
		isText := c.Type == batch.Uint8 && c.Ragged() && len(c.Shape) == 1 // a list of bytes is probably text
		if isPacked || isText {
			continue
		}
		if len(c.Shape) > 0 && len(c.Data) > 0 {
			s.packing.LeftOut(c.Name)
		}
	}
}

// fits reports whether a column of a result, got, can be copied into the stream's column want.
func (s *Stream) fits(got, want batch.Field) bool {
	if s.packing == nil {
		return got.Equal(want)
	}
	// The types below Uint64 are those whose values all fit into an Int64.
	widens := want.Type == batch.Int64 && got.Type < batch.Uint64
	if got.Type != want.Type && !widens {
		return false
	}
	return len(got.Shape) > 0 && slices.Equal(got.Shape[1:], want.Shape[1:])
}

// columnMismatchError returns the error for a result whose columns differ from the first result's.
func (s *Stream) columnMismatchError(r *result) error {
	var first, now []batch.Field
	for _, c := range s.columns[:s.numTokenColumns()] {
		first = append(first, c.Field)
	}
	for _, c := range r.columns {
		now = append(now, c.Field)
	}
	return fault.Optionf("pipeline: transform %s returned columns %v for the first rows, "+
		"but columns %v for rows of file %s; every call must return the same columns",
		s.Name, first, now, s.files.Path(r.origins[0].file))
}

// describeColumns returns the columns of a result. A column with the name, type and shape of a stored one keeps
// the stored column's Kind, unless the transform is foreign.
func (s *Stream) describeColumns(r *result) (columns []shards.Column) {
	stored := s.Head().Columns() // the columns of the files
	for _, c := range r.columns {
		column := shards.Column{Field: c.Field, Kind: "number"}
		i := slices.IndexFunc(stored, func(other shards.Column) bool { return other.Field.Equal(c.Field) })
		if i >= 0 && !s.Foreign {
			column = stored[i]
		}
		columns = append(columns, column)
	}
	return columns
}
