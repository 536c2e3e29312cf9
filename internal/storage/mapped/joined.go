package mapped

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// excludeDecodedColumns returns the batch columns in names that can be read in place from file. The columns that need
// decoding, including matrices with a member that does, are recorded in t.decodedSelection. An empty names selects
// all columns. If partial is false or nothing needs decoding, names is returned unchanged.
func (t *Table) excludeDecodedColumns(file *ipcfile.File, names []string, matrices map[string][]string, partial bool) ([]string, error) {
	var mappedNames, decodedNames []string
	var isDecoded []bool
	if partial {
		all := names
		if len(all) == 0 {
			all = file.Names()
		}
		decoded := file.ColumnsToDecode()
		for _, name := range all {
			stored := matrices[name]
			if stored == nil {
				stored = []string{name}
			}
			needsDecoding := slices.ContainsFunc(stored, func(column string) bool { return decoded[column] })
			isDecoded = append(isDecoded, needsDecoding)
			if needsDecoding {
				decodedNames = append(decodedNames, name)
			} else {
				mappedNames = append(mappedNames, name)
			}
		}
	}
	switch {
	case len(t.shards) > 1 && !slices.Equal(decodedNames, t.decodedSelection.Columns):
		return nil, file.WrapError(fmt.Errorf("%w: the columns of this file are encoded differently from those of file %s",
			ErrMixedTypes, t.shards[0].Name))
	case decodedNames == nil:
		return names, nil
	case len(t.shards) == 1:
		t.isDecoded = isDecoded
		t.opts.Selection, t.decodedSelection = t.opts.Split(mappedNames, decodedNames, matrices)
	}
	return mappedNames, nil
}

// DecodedSelection returns the selection for the columns that were omitted because of Files.Partial. ok is false if
// there are none.
func (t *Table) DecodedSelection() (_ schema.Selection, ok bool) {
	return t.decodedSelection, t.isDecoded != nil
}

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
	if decoded.Len() != t.Len() || len(decoded.Fields()) != len(t.decodedSelection.Columns) {
		return j, fmt.Errorf("shards: the dataset containing %s was changed while it was being opened; open it again",
			t.shards[0].Name)
	}
	j.fields = mergeByColumn(t.isDecoded, t.fields, decoded.Fields())
	j.columns = mergeByColumn(t.isDecoded, t.columnInfo, decoded.Columns())
	_, err := schema.Selection{MaxLength: t.opts.MaxLength, LoosePad: t.opts.LoosePad, Whole: t.opts.Whole}.Lists(j.columns)
	return j, err
}

// mergeByColumn merges two per-column slices into one. Element i of the result is the next element of decoded if
// isDecoded[i] is true, and the next element of mapped otherwise.
func mergeByColumn[T any](isDecoded []bool, mapped, decoded []T) []T {
	all := make([]T, len(isDecoded))
	for i, useDecoded := range isDecoded {
		if useDecoded {
			all[i], decoded = decoded[0], decoded[1:]
		} else {
			all[i], mapped = mapped[0], mapped[1:]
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
func (t *Table) newJoinedBatch(step batch.Step, mappedLayout batch.Layout, decoded *batch.Batch) (*batch.Batch, error) {
	fields := mergeByColumn(t.isDecoded, mappedLayout.Fields(), decoded.Layout.Fields())
	var items []int
	for i, f := range fields {
		if !f.Ragged() {
			continue
		}
		from := mappedLayout
		if t.isDecoded[i] {
			from = decoded.Layout
		}
		_, n := from.Offsets(f.Name)
		items = append(items, n)
	}
	layout, err := batch.NewLayout(fields, mappedLayout.Rows(), items...)
	if err != nil {
		return nil, err
	}
	b, err := batch.New(step, layout, t.opts.Alloc)
	if err != nil {
		return nil, err
	}
	for _, from := range columnsOf(decoded) {
		to := b.Column(from.Name)
		copy(to.Data, from.Data)
		copy(to.Offsets, from.Offsets)
	}
	return b, nil
}

// Read implements Reader.
func (j *Joined) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	decoded, err := j.Decoded.Read(ctx, step)
	if err != nil {
		return nil, j.preferMappedError(ctx, step, err)
	}
	defer decoded.Release()
	b, err := j.readWithDecoded(ctx, step, decoded)
	if err != nil {
		return nil, err
	}
	for column, rows := range decoded.Nulls {
		for row, null := range rows {
			b.SetNull(column, row, null)
		}
	}
	return b, nil
}

// ReadNulls implements Reader.
func (j *Joined) ReadNulls(ctx context.Context, step batch.Step) (*batch.Batch, []ipcfile.Null, error) {
	decoded, decodedNulls, err := j.Decoded.ReadNulls(ctx, step)
	if err != nil {
		return nil, nil, j.preferMappedError(ctx, step, err)
	}
	defer decoded.Release()
	b, nulls, err := j.readNulls(ctx, step, nil, decoded)
	if err != nil {
		return nil, nil, err
	}
	return b, mergeByColumn(j.isDecoded, nulls, decodedNulls), nil
}

// preferMappedError chooses the error to report after decoding a step has failed with err. If reading the
// memory-mapped columns fails too, it returns that error, which identifies the affected row of a truncated file.
// Otherwise it returns err.
func (j *Joined) preferMappedError(ctx context.Context, step batch.Step, err error) error {
	b, mappedErr := j.Table.Read(ctx, step)
	if mappedErr != nil {
		return mappedErr
	}
	b.Release()
	return err
}

// readerForColumn returns the underlying Reader that provides the given column, and the column's index in that
// Reader.
func (j *Joined) readerForColumn(column int) (Reader, int) {
	index := 0
	for _, isDecoded := range j.isDecoded[:column] {
		if isDecoded == j.isDecoded[column] {
			index++
		}
	}
	if j.isDecoded[column] {
		return j.Decoded, index
	}
	return j.Table, index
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
	decoded := j.Decoded.Nulls()
	if decoded == nil {
		return nil
	}
	return mergeByColumn(j.isDecoded, j.nulls, decoded)
}

// Null implements Reader.
func (j *Joined) Null(column, row int) (null, within bool, err error) {
	r, column := j.readerForColumn(column)
	return r.Null(column, row)
}

// Lengths implements Reader.
func (j *Joined) Lengths(column string) ([]int, error) {
	i, err := schema.FindRagged(j.fields, column)
	if err != nil {
		return nil, err
	}
	r, _ := j.readerForColumn(i)
	return r.Lengths(column)
}

// ReadLengths implements Reader.
func (j *Joined) ReadLengths(ctx context.Context, column, first int, lengths []int) error {
	r, column := j.readerForColumn(column)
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
