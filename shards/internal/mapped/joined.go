package mapped

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/schema"
)

// excludeDecodedColumns returns the batch columns in names that can be read in place from file. The columns that need
// decoding, including matrices with a member that does, are recorded in t.decodedSelection. An empty names selects
// all columns. If partial is false or nothing needs decoding, names is returned unchanged.
func (t *Table) leaveRest(file *ipcfile.File, names []string, matrices map[string][]string, partial bool) ([]string, error) {
	var own, rest []string
	var inRest []bool
	if partial {
		all := names
		if len(all) == 0 {
			all = file.Names()
		}
		decoded := file.NotInPlace()
		for _, name := range all {
			stored := matrices[name]
			if stored == nil {
				stored = []string{name}
			}
			is := slices.ContainsFunc(stored, func(column string) bool { return decoded[column] })
			inRest = append(inRest, is)
			if is {
				rest = append(rest, name)
			} else {
				own = append(own, name)
			}
		}
	}
	switch {
	case len(t.shards) > 1 && !slices.Equal(rest, t.rest.Columns):
		return nil, file.Err(fmt.Errorf("%w: the columns of this file are encoded differently from those of file %s",
			ErrMeaning, t.shards[0].Name))
	case rest == nil:
		return names, nil
	case len(t.shards) == 1:
		t.inRest = inRest
		t.opts.Selection, t.rest = t.opts.Split(own, rest, matrices)
	}
	return own, nil
}

// DecodedSelection returns the selection for the columns that were omitted because of Files.Partial. ok is false if
// there are none.
func (t *Table) Rest() (_ schema.Selection, ok bool) { return t.rest, t.inRest != nil }

// Joined is a Reader that combines the memory-mapped columns of a Table with decoded columns from a second Reader.
type Joined struct {
	*Table
	Decoded Reader

	fields  []batch.Field
	columns []schema.Column
}

// Join combines t with decoded, which must provide the columns in t.DecodedSelection. The result is non-nil even on
// error, and closing it closes both inputs.
func Join(t *Table, decoded Reader) (*Joined, error) {
	j := &Joined{Table: t, Decoded: decoded}
	if decoded.Len() != t.Len() || len(decoded.Fields()) != len(t.rest.Columns) {
		return j, fmt.Errorf("shards: the dataset containing %s was changed while it was being opened; open it again",
			t.shards[0].Name)
	}
	j.fields = interleave(t.inRest, t.fields, decoded.Fields())
	j.columns = interleave(t.inRest, t.about, decoded.Columns())
	_, err := schema.Selection{MaxLength: t.opts.MaxLength, Whole: t.opts.Whole}.Lists(j.columns)
	return j, err
}

// mergeByColumn merges two per-column slices into one. Element i of the result is the next element of decoded if
// isDecoded[i] is true, and the next element of mapped otherwise.
func interleave[T any](inRest []bool, own, rest []T) []T {
	all := make([]T, len(inRest))
	for i, is := range inRest {
		if is {
			all[i], rest = rest[0], rest[1:]
		} else {
			all[i], own = own[0], own[1:]
		}
	}
	return all
}

func columnsOf(b *batch.Batch) []batch.Column {
	columns := make([]batch.Column, len(b.Layout.Fields()))
	for i := range columns {
		columns[i] = b.Layout.At(b.Slab, i)
	}
	return columns
}

// newJoinedBatch allocates a batch for the columns in both mappedLayout and decoded. It copies the decoded columns
// into the batch, and leaves the memory-mapped columns for the caller to fill.
func (t *Table) newJoined(step batch.Step, own batch.Layout, rest *batch.Batch) (*batch.Batch, error) {
	fields := interleave(t.inRest, own.Fields(), rest.Layout.Fields())
	var items []int
	for i, f := range fields {
		if !f.Ragged() {
			continue
		}
		from := own
		if t.inRest[i] {
			from = rest.Layout
		}
		_, n := from.Offsets(f.Name)
		items = append(items, n)
	}
	layout, err := batch.NewLayout(fields, own.Rows(), items...)
	if err != nil {
		return nil, err
	}
	b, err := batch.New(step, layout, t.opts.Alloc)
	if err != nil {
		return nil, err
	}
	for _, from := range columnsOf(rest) {
		to := b.Column(from.Name)
		copy(to.Data, from.Data)
		copy(to.Offsets, from.Offsets)
	}
	return b, nil
}

// Read implements Reader.
func (j *Joined) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	rest, err := j.Decoded.Read(ctx, step)
	if err != nil {
		return nil, j.explain(ctx, step, err)
	}
	defer rest.Release()
	b, err := j.readWith(ctx, step, rest)
	if err != nil {
		return nil, err
	}
	for column, rows := range rest.Nulls {
		for row, null := range rows {
			b.SetNull(column, row, null)
		}
	}
	return b, nil
}

// ReadNulls implements Reader.
func (j *Joined) ReadNulls(ctx context.Context, step batch.Step) (*batch.Batch, []ipcfile.Null, error) {
	rest, restNulls, err := j.Decoded.ReadNulls(ctx, step)
	if err != nil {
		return nil, nil, j.explain(ctx, step, err)
	}
	defer rest.Release()
	b, nulls, err := j.readNulls(ctx, step, nil, rest)
	if err != nil {
		return nil, nil, err
	}
	return b, interleave(j.inRest, nulls, restNulls), nil
}

// preferMappedError chooses the error to report after decoding a step has failed with err. If reading the
// memory-mapped columns fails too, it returns that error, which identifies the affected row of a truncated file.
// Otherwise it returns err.
func (j *Joined) explain(ctx context.Context, step batch.Step, err error) error {
	b, other := j.Table.Read(ctx, step)
	if other != nil {
		return other
	}
	b.Release()
	return err
}

// readerForColumn returns the underlying Reader that provides the given column, and the column's index in that
// Reader.
func (j *Joined) side(column int) (Reader, int) {
	before := 0
	for _, is := range j.inRest[:column] {
		if is == j.inRest[column] {
			before++
		}
	}
	if j.inRest[column] {
		return j.Decoded, before
	}
	return j.Table, before
}

// Fields implements Reader.
func (j *Joined) Fields() []batch.Field { return j.fields }

// Columns implements Reader.
func (j *Joined) Columns() []schema.Column { return j.columns }

// Paths implements Reader.
func (j *Joined) Paths() ipcfile.Paths {
	paths := j.Table.Paths()
	maps.Copy(paths, j.Decoded.Paths())
	return paths
}

// Nulls implements Reader.
func (j *Joined) Nulls() []int {
	rest := j.Decoded.Nulls()
	if rest == nil {
		return nil
	}
	return interleave(j.inRest, j.nulls, rest)
}

// Null implements Reader.
func (j *Joined) Null(column, row int) (null, within bool, err error) {
	r, column := j.side(column)
	return r.Null(column, row)
}

// Lengths implements Reader.
func (j *Joined) Lengths(column string) ([]int, error) {
	i, err := schema.Ragged(j.fields, column)
	if err != nil {
		return nil, err
	}
	r, _ := j.side(i)
	return r.Lengths(column)
}

// ReadLengths implements Reader.
func (j *Joined) ReadLengths(ctx context.Context, column, first int, lengths []int) error {
	r, column := j.side(column)
	return r.ReadLengths(ctx, column, first, lengths)
}

// Verify implements Reader.
func (j *Joined) Verify(ctx context.Context) error {
	if err := j.Table.Verify(ctx); err != nil {
		return err
	}
	return j.Decoded.Verify(ctx)
}

// Close implements Reader.
func (j *Joined) Close() error { return errors.Join(j.Decoded.Close(), j.Table.Close()) }
