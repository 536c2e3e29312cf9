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
	"github.com/shardfeed/shardfeed/internal/engine/document"
	"github.com/shardfeed/shardfeed/internal/rows/partial"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file calls the user's transform and validates its output. The input rows come from a shuffle window. The
// transform may run in another process, such as a Python worker.

// TransformBatch contains the input rows for one call of the transform.
type TransformBatch struct {
	*batch.Batch
	// IsTrial indicates that the call serves only to discover the output columns. Later calls get the same rows again.
	IsTrial bool
	// Late contains each row's values in the columns that the stream's first rows lack. It is nil if the shuffle window
	// has none, or if the transform is not foreign.
	Late [][]storage.LateValue

	stream         *Stream
	origins        []rowOrigin // the file, row number and seed of each row
	inputs         []int       // the input row of each output row, if the transform has called SetInputs
	omittedColumns []string    // the array columns that the transform computed, but did not return
}

// Stream returns the stream from which the batch was read.
func (b *TransformBatch) Stream() *Stream { return b.stream }

// Seed returns the random seed for row i.
func (b *TransformBatch) Seed(i int) uint64 { return b.origins[i].seed }

// Origin returns the source file of row i and its row number in that file.
func (b *TransformBatch) Origin(i int) (file string, row int) {
	return b.stream.locateRow(b.origins[i])
}

// OmitColumn records that the transform computed the named array column but did not return it, because packing would
// drop it. The name is later passed to the Packing.OnOmittedColumn callback.
func (b *TransformBatch) OmitColumn(column string) {
	b.omittedColumns = append(b.omittedColumns, column)
}

// Skip records that row i is being skipped because of cause. It returns an error if Options.SkipBad does not allow
// another bad row.
func (b *TransformBatch) Skip(i int, cause error) error {
	return b.stream.files.Skip(b.origins[i].file, b.origins[i].row, cause)
}

// transformOutput holds the output of one call of the transform. Without a transform, it holds the input rows
// themselves. It owns its memory.
type transformOutput struct {
	columns        []batch.Column
	nulls          map[string][]batch.Null // nil after a transform
	origins        []rowOrigin             // one for each input row
	inputs         []int                   // see TransformBatch.SetInputs; nil if the transform has not called it
	omittedColumns []string                // see TransformBatch.OmitColumn
	spans          [][]document.Span       // the result of Packing.FindSpans

	// lateColumnBytes is the size of the columns that the stream's first documents did not have. The size limits for
	// packing exclude these bytes: see optional.go.
	lateColumnBytes int

	provenance // traces the output rows to their inputs, for checkpoints

	hashOrderOnce sync.Once
	hashOrder     []batch.Column // the columns in the hash order, if the reader reordered them; see hashedColumns

	locateOnce sync.Once
	located    []batch.Origin // origins in the form that is reported to the user, cached by resolveOrigins
}

func (out *transformOutput) rows() int {
	if len(out.columns) == 0 {
		return 0
	}
	return out.columns[0].Rows
}

// columnIndex returns the index of the named column in out.columns, or -1 if there is none.
func (out *transformOutput) columnIndex(name string) int {
	return slices.IndexFunc(out.columns, func(c batch.Column) bool { return c.Name == name })
}

// bytes returns the total size of out's column data.
func (out *transformOutput) bytes() int {
	size := 0
	for _, c := range out.columns {
		size += len(c.Data)
	}
	return size
}

// transform reads the given rows of w and runs the user's transform on them. If the transform rejects rows with
// batch.SampleError and Options.SkipBad allows it, the call is retried without those rows.
//
// isTrial is passed to the transform as TransformBatch.IsTrial.
func (s *Stream) transform(ctx context.Context, w *shuffleWindow, rows []int, isTrial bool) (*transformOutput, error) {
	for len(rows) > 0 {
		input, err := s.readInput(ctx, w, rows)
		if err != nil {
			return nil, err
		}
		input.IsTrial = isTrial
		if s.Transform == nil || len(input.origins) == 0 {
			// The result takes over the input's memory, which is on the heap and needs no Release.
			output := &transformOutput{columns: ColumnsOf(input.Batch), nulls: input.Nulls, origins: input.origins}
			if s.packing != nil {
				err = s.packing.Decode(output.columns, s.documentNamer(output))
			}
			return output, err
		}
		r, err := s.callWithRecover(ctx, input)
		_, isBad := errors.AsType[*batch.SampleError](err)
		canSkip := isBad && !fault.IsTransient(err) // a transient error is not the row's fault
		if !canSkip || ctx.Err() != nil {
			return r, err // this includes the usual case, success
		}
		skipped, err := s.skipRejectedRows(input, err)
		if err != nil {
			return nil, err
		}
		rows = slices.DeleteFunc(slices.Clone(rows), func(row int) bool { return skipped[w.originOf(row)] })
	}
	return new(transformOutput), nil // no rows are left
}

// skipRejectedRows marks the input rows named in the transform's error as skipped, and returns them. It fails if
// Options.SkipBad is exceeded or the error names a row that is not in the batch.
func (s *Stream) skipRejectedRows(input *TransformBatch, transformErr error) (map[rowOrigin]bool, error) {
	skipped := map[rowOrigin]bool{}
	for _, failure := range partial.Split[batch.SampleError](transformErr) {
		bad, ok := errors.AsType[*batch.SampleError](failure)
		if !ok {
			continue // the repeated call reports this failure
		}
		i := slices.IndexFunc(input.origins, func(o rowOrigin) bool { return o.sampleID() == bad.Sample })
		if i < 0 {
			return nil, fmt.Errorf("%w; cannot skip the bad row because the transform's error does not identify "+
				"one of its input rows; set SampleError.Sample to a value from Rows.Samples", fault.Opaque(failure))
		}
		if err := input.Skip(i, fmt.Errorf("transform %s failed: %w", s.Name, bad.Err)); err != nil {
			return nil, err
		}
		skipped[input.origins[i]] = true
	}
	return skipped, nil
}

// ColumnsOf returns views of all columns of a batch.
func ColumnsOf(b *batch.Batch) []batch.Column {
	columns := make([]batch.Column, len(b.Layout.Fields()))
	for i := range columns {
		columns[i] = b.Layout.At(b.Slab, i)
	}
	return columns
}

// callWithRecover runs the user's transform on the input batch, converting a panic or runtime.Goexit into an error. It
// releases the batch before returning.
func (s *Stream) callWithRecover(ctx context.Context, input *TransformBatch) (*transformOutput, error) {
	defer input.Release()
	var r *transformOutput
	finished := make(chan error, 1)
	go func() { // a separate goroutine, since the transform may call runtime.Goexit
		// This error remains only if the transform neither returns nor panics.
		err := errors.New("the transform called runtime.Goexit instead of returning, so it produced no rows")
		defer func(began time.Time) {
			if p := recover(); p != nil {
				err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
			}
			s.Transforming.Add(int64(time.Since(began)))
			finished <- err
		}(time.Now())
		r, err = s.callTransform(ctx, input)
	}()
	if err := <-finished; err != nil {
		return nil, fmt.Errorf("pipeline: transform %s failed on rows of file %s: %w", s.Name, s.files.Path(input.origins[0].file), err)
	}
	return r, nil
}

// callTransform runs the user's transform on input and validates its output.
func (s *Stream) callTransform(ctx context.Context, input *TransformBatch) (*transformOutput, error) {
	columns, err := s.Transform(ctx, input)
	if err != nil {
		return nil, err
	}
	if err := checkColumns(columns); err != nil {
		return nil, err
	}
	if err := input.checkInputs(columns); err != nil {
		return nil, err
	}
	mayReuseMemory := !s.Foreign // a foreign transform must return new memory from each call
	if mayReuseMemory {
		columns = cloneColumns(columns)
	}
	return &transformOutput{columns: columns, origins: input.origins, inputs: input.inputs, omittedColumns: input.omittedColumns}, nil
}

// checkColumns returns an error unless all columns are well formed and have the same number of rows.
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

// cloneColumns copies the data and offsets of columns, so that the transform or the input batch can safely reuse their
// memory.
func cloneColumns(columns []batch.Column) []batch.Column {
	clones := make([]batch.Column, len(columns))
	for i, c := range columns {
		clones[i] = batch.Column{Field: c.Field, Rows: c.Rows, Data: alignedCopy(c.Data), Offsets: slices.Clone(c.Offsets)}
	}
	return clones
}

// alignedCopy returns a copy of data that is suitably aligned for any element type.
func alignedCopy(data []byte) []byte {
	clone := batch.Values("", make([]int64, (len(data)+7)/8)).Data[:len(data)]
	copy(clone, data)
	return clone
}
