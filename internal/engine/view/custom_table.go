package view

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	rowtraits "github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// customTable adapts custom data (a user's implementation of pipeline.Data) to the Table interface. It applies
// Options.Columns and Options.MaxLength.
type customTable struct {
	*customSource
	columns   []storage.Column // the selected columns
	maxLength int              // Options.MaxLength
}

// open returns a view of the custom dataset that applies the column selection and maximum length in opts. The dataset's
// schema must already be known.
func (s *customSource) open(opts storage.Options) (Table, error) {
	all := make([]storage.Column, len(s.fields))
	for i := range s.fields {
		all[i] = s.columnSchema(i, opts)
	}
	t := &customTable{customSource: s, maxLength: opts.MaxLength}
	if len(opts.Columns) == 0 {
		t.columns = all
		return t, nil
	}
	for _, name := range opts.Columns {
		i := columnIndex(all, name)
		if i < 0 {
			return nil, fault.Optionf("pipeline: dataset %s has no column %q; available columns: %q",
				s.name, name, columnNames(all))
		}
		t.columns = append(t.columns, all[i])
	}
	return t, nil
}

// columnSchema returns the schema of the dataset's i'th column, including whether it holds numbers, booleans, text or
// other bytes.
func (s *customSource) columnSchema(i int, opts storage.Options) storage.Column {
	f := s.fields[i]
	c := storage.Column{Field: f, Kind: "number"}
	// Variable-length lists of uint8 normally hold text or binary data. If Options.Pad names them, they are numbers.
	_, isPadded := opts.Pad[f.Name]
	isUint8List := f.Type == batch.Uint8 && f.Ragged() && len(f.Shape) == 1
	holdsBytes := isUint8List && !isPadded
	if s.kinds[i] == "bool" {
		c.Kind = "bool"
	} else if holdsBytes {
		c.Kind = cmp.Or(s.kinds[i], "binary") // the data may have declared a kind, such as "string"
	}
	if s.shardsTable != nil { // the data is an open table, whose columns have more details than its batches
		stored := s.shardsTable.Columns()[i] // the fields are the table's columns, in the same order
		c.Classes = stored.Classes
		if stored.Kind == "image" {
			c.Kind = stored.Kind
		}
	}
	return c
}

// Read returns the rows of a step, with only the selected columns, and with lists truncated to t.maxLength.
func (t *customTable) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	all, err := t.customSource.read(ctx, step)
	if err != nil {
		return nil, err
	}
	sameName := func(c storage.Column, f batch.Field) bool { return c.Name == f.Name }
	if t.maxLength == 0 && slices.EqualFunc(t.columns, t.fields, sameName) { // nothing to truncate or select
		return all, nil
	}
	defer all.Release()
	columns := make([]batch.Column, len(t.columns))
	for i, c := range t.columns {
		columns[i] = all.Column(c.Name)
		if t.maxLength > 0 && isRagged(c) {
			columns[i] = truncateLists(columns[i], t.maxLength)
		}
	}
	b, err := batch.From(step, columns...)
	if err != nil {
		return nil, err
	}
	for _, c := range t.columns {
		for row, null := range all.Nulls[c.Name] {
			b.SetNull(c.Name, row, null)
		}
	}
	return b, nil
}

// truncateLists returns a copy of the list column c in which each row is truncated to at most maxItems items. The
// result is always a variable-length column.
func truncateLists(c batch.Column, maxItems int) batch.Column {
	short := batch.Column{Field: c.Field, Rows: c.Rows, Offsets: make([]int32, c.Rows+1), Bool: c.Bool}
	short.Shape = withLength(c.Shape, -1)
	from := newListColumn(c)
	for row := range c.Rows {
		values, n := from.row(row)
		n = min(n, maxItems)
		short.Data = append(short.Data, values[:n*from.itemBytes]...)
		short.Offsets[row+1] = short.Offsets[row] + int32(n)
	}
	return short
}

// Rows returns the number of rows in each shard. Custom data counts as a single shard.
func (t *customTable) Rows() []int { return []int{t.rows} }

func (t *customTable) Len() int                  { return t.rows }
func (t *customTable) Units() []int              { return t.Rows() }
func (t *customTable) Columns() []storage.Column { return t.columns }
func (t *customTable) Traits() rowtraits.Traits  { return t.traits }
func (t *customTable) File(int) string           { return t.name }

func (t *customTable) Paths() map[string][]string {
	if t.shardsTable == nil {
		return nil
	}
	return t.shardsTable.Paths()
}

func (t *customTable) Categories() map[string][]string {
	if t.shardsTable == nil {
		return nil
	}
	return t.shardsTable.Categories()
}

// Custom data has no files, so the following methods have nothing to do.

func (*customTable) Locate(row int) (string, int, error)                     { return "", row, nil }
func (*customTable) ValueFile(string, int) string                            { return "" }
func (*customTable) Version() string                                         { return "" }
func (*customTable) Remote() bool                                            { return false }
func (*customTable) Follow(func(epoch, skip int) iter.Seq[batch.Step]) error { return nil }
func (*customTable) Close() error                                            { return nil }

func (*customTable) StoredLengths(context.Context, string) (histogramFunc, error) { return nil, nil }

// tableToInspect returns the part of t that may be read to infer column types. For a custom dataset, this is only the
// first few selected rows, because unselected rows may be unreadable. Other tables are returned unchanged.
func tableToInspect(t Table) Table {
	if custom, ok := t.(*customTable); ok {
		return firstRowsTable{custom}
	}
	return t
}

// firstRowsTable is a view of the few rows of a custom dataset that are sampled to infer its column types.
type firstRowsTable struct{ *customTable }

func (t firstRowsTable) Len() int { return len(t.firstRows) }

func (t firstRowsTable) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	rows := rowsAt(t.firstRows, step.Samples) // if firstRows is [40 7 12], sample 1 is row 7 of the data
	return t.limit.call(ctx, t.customTable.Read, rows)
}

func (t firstRowsTable) LengthsIn(ctx context.Context, column string, first, end int) ([]int, error) {
	return t.readLengths(ctx, column, t.firstRows[first:end], ignoreBadRow)
}
