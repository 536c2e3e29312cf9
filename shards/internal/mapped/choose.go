package mapped

import (
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/schema"
)

// ErrMeaning says that only some shards need an encoder for the rows of a column, or that they
// have recorded different units. Decoding joins them.
var ErrMeaning = fmt.Errorf("%w", ipcfile.ErrEncoding)

// choose returns the columns to read from a file. Column i of a batch is column i of
// these, or a matrix that begins with it. The other columns of matrices follow, and then
// the rows of packed columns. The first file sets the table's columns. partial says that
// Files.Partial applies to the file.
func (t *Table) choose(file *ipcfile.File, files Files, partial bool) ([]ipcfile.Column, error) {
	names, matrices, err := t.selection(file).Names(t.Index(), func() (_ []string, err error) {
		if !partial {
			_, err = file.Columns(nil)
		}
		return t.inOrder(file.Names()), err
	})
	if err == nil {
		names, err = t.leaveRest(file, names, matrices, partial)
	}
	if err != nil {
		return nil, err
	}
	if len(names) == 0 && t.opts.Order != nil {
		names = t.inOrder(file.Names())
	}
	members := make([][]int, len(names))
	stored := slices.Clone(names)
	for i, name := range names {
		members[i] = []int{i}
		if of := matrices[name]; of != nil {
			stored[i] = of[0]
			for _, other := range of[1:] {
				members[i] = append(members[i], len(stored))
				stored = append(stored, other)
			}
		}
	}
	var columns []ipcfile.Column
	if len(stored) > 0 || t.inRest == nil {
		columns, err = file.Columns(stored)
	}
	if err == nil && files.Check != nil {
		err = files.Check(file.Name, columns)
	}
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		for i, c := range columns {
			names, members = append(names, c.Field.Name), append(members, []int{i})
		}
	}
	for i, name := range names {
		if matrices[name] == nil && t.opts.WantsLists(name, slices.Contains(t.opts.OneLength, name)) {
			columns[i] = columns[i].AsLists()
		}
	}
	for i := range columns {
		columns[i].Strict = t.strict
	}
	if err := t.setFill(columns); err != nil {
		return nil, err
	}
	if len(t.shards) > 1 {
		return t.matchFirst(file, columns)
	}
	if err := t.setColumns(file, columns, names, matrices, members); err != nil {
		return nil, err
	}
	return t.columns, nil
}

// inOrder returns the names of columns in Options.Order.
func (t *Table) inOrder(names []string) []string {
	if t.opts.Order == nil {
		return names
	}
	return slices.SortedStableFunc(slices.Values(names), t.opts.Order)
}

// matchFirst fails unless the columns of a later file fit those of the first. It returns them as
// choose does.
func (t *Table) matchFirst(file *ipcfile.File, columns []ipcfile.Column) ([]ipcfile.Column, error) {
	n := len(slices.Concat(t.members...)) // without packed rows
	for i, c := range columns[:min(n, len(columns))] {
		if first := t.columns[i]; c.Field.Name == first.Field.Name && (c.Kind == ipcfile.Value) != (first.Kind == ipcfile.Value) {
			return nil, file.Err(fmt.Errorf("column %q: %w: the column has a different logical type in %s",
				c.Field.Name, ErrMeaning, t.shards[0].Name))
		}
	}
	if err := schema.SameFields(t.shards[0].Name, fieldsOf(t.columns[:n]), file.Name, fieldsOf(columns)); err != nil {
		return nil, err
	}
	for i := range columns {
		shareUnit(&t.columns[i], &columns[i])
		if first := &t.columns[i]; !maps.Equal(first.Encodings, columns[i].Encodings) {
			first.Encodings = first.Encodings.Merge(columns[i].Encodings)
		}
		if first, c := t.columns[i], columns[i]; c.Unit != first.Unit && c.Recorded && first.Recorded {
			return nil, file.Err(fmt.Errorf("column %q: %w: the column has a different time unit in %s",
				c.Field.Name, ErrMeaning, t.shards[0].Name))
		} else if c.Kind != first.Kind || c.Unit != first.Unit {
			return nil, file.Err(fmt.Errorf("column %q: %w: the column has a different logical type or time unit in %s",
				c.Field.Name, ipcfile.ErrEncoding, t.shards[0].Name))
		}
	}
	if columns = withRows(columns); !slices.EqualFunc(columns, t.columns, samePackedOffset) {
		return nil, fmt.Errorf("shards: files %s and %s cannot be read as one dataset because they have different row layouts; "+
			"open them separately, or rewrite both with shardfeed convert",
			t.shards[0].Name, file.Name)
	}
	return columns, nil
}

// setColumns describes the table by the columns of its first file, and plans how rows are copied. names
// are the columns of batches, and members has the indexes in columns of which each consists.
func (t *Table) setColumns(file *ipcfile.File, columns []ipcfile.Column, names []string, matrices map[string][]string, members [][]int) (err error) {
	if t.about, err = describe(file, columns); err != nil {
		return err
	}
	t.about = t.about[:len(names)]
	for i, name := range names {
		if matrices[name] != nil {
			field, err := schema.Matrix(name, fieldsOf(columns), members[i])
			if err != nil {
				return err
			}
			hasBool := slices.ContainsFunc(members[i], func(member int) bool { return columns[member].Kind == ipcfile.Bool })
			t.about[i] = schema.Column{Field: field, Kind: string(ipcfile.Number), Members: matrices[name], HasBoolMember: hasBool}
		}
		t.fields = append(t.fields, t.about[i].Field)
	}
	if t.lists, err = t.opts.Lists(t.about); err != nil {
		return err
	}
	t.keepListsOfStructs()
	t.sizes, t.ragged = schema.Sizes(t.fields)
	t.columns, t.members, t.nulls = withRows(columns), members, make([]int, len(names))
	t.alone, t.gather = t.plan(nil)
	return nil
}

// withRows appends the column that has the rows of packed columns, if there are any.
func withRows(columns []ipcfile.Column) []ipcfile.Column {
	for _, c := range columns {
		if rows, _ := c.Packed(); rows != nil {
			return append(columns, *rows)
		}
	}
	return columns
}

// packedNulls returns the packed columns that have nulls in a record batch.
func packedNulls(columns []ipcfile.Column, values []ipcfile.Values) (nulls []int) {
	for i, c := range columns {
		if rows, _ := c.Packed(); rows != nil && values[i].Nulls > 0 {
			nulls = append(nulls, i)
		}
	}
	return nulls
}

// samePackedOffset reports whether two columns have the same offset in packed rows.
func samePackedOffset(a, b ipcfile.Column) bool {
	rowsA, offsetA := a.Packed()
	rowsB, offsetB := b.Packed()
	return offsetA == offsetB && (rowsA == nil) == (rowsB == nil) && a.Field.RowBytes() == b.Field.RowBytes()
}

func fieldsOf(columns []ipcfile.Column) []batch.Field {
	fields := make([]batch.Field, len(columns))
	for i, c := range columns {
		fields[i] = c.Field
	}
	return fields
}

// describe describes the columns of a file.
func describe(file *ipcfile.File, columns []ipcfile.Column) ([]schema.Column, error) {
	all := make([]schema.Column, len(columns))
	for i, c := range columns {
		classes, err := file.Classes(c.Field.Name)
		if err != nil {
			return nil, err
		}
		all[i] = schema.Column{Field: c.Field, Kind: string(c.Kind), Classes: classes}
	}
	return all, nil
}
