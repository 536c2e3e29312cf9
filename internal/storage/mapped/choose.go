package mapped

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/columns/hashcode"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// ErrMixedTypes indicates that shards disagree about a column's logical type: only a subset of them needs an encoder
// for its rows, or they record different time units. Decoding the shards reconciles them.
var ErrMixedTypes = fmt.Errorf("%w", ipcfile.ErrEncoding)

// selectColumns returns the stored columns to read from file. The first file defines the table's columns, and later
// files must match it. If partial is set, columns that need decoding are omitted.
//
// The result starts with one entry per batch column. A matrix, which combines several stored columns, is represented
// there by its first member. The remaining matrix members follow, and the column of packed rows, if any, comes last.
func (t *Table) selectColumns(file *ipcfile.File, files Files, partial bool) ([]ipcfile.Column, error) {
	names, matrices, err := t.expandSelection(file).Names(t.Index(), func() (_ []string, err error) {
		if !partial {
			_, err = file.Columns(nil)
		}
		return t.sortColumns(file.Names()), err
	})
	if err == nil {
		names, err = t.excludeDecodedColumns(file, names, matrices, partial)
	}
	if err != nil {
		return nil, err
	}
	if len(names) == 0 && t.opts.Order != nil {
		names = t.sortColumns(file.Names())
	}
	members := make([][]int, len(names))
	stored := slices.Clone(names)
	for i, name := range names {
		members[i] = []int{i}
		if memberNames := matrices[name]; memberNames != nil {
			stored[i] = memberNames[0]
			for _, member := range memberNames[1:] {
				members[i] = append(members[i], len(stored))
				stored = append(stored, member)
			}
		}
	}
	var columns []ipcfile.Column
	if len(stored) > 0 || t.isDecoded == nil {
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
	if err := t.setFillValues(columns); err != nil {
		return nil, err
	}
	if len(t.shards) > 1 {
		return t.matchFirstFile(file, columns)
	}
	if err := t.setColumns(file, columns, names, matrices, members); err != nil {
		return nil, err
	}
	return t.columns, nil
}

// sortColumns returns the column names sorted by Options.Order, or unchanged if that option is nil.
func (t *Table) sortColumns(names []string) []string {
	if t.opts.Order == nil {
		return names
	}
	return slices.SortedStableFunc(slices.Values(names), t.opts.Order)
}

// matchFirstFile returns an error unless the columns of file are compatible with those of the table's first file. It
// merges their time units and encodings into the table, and returns columns with the column of packed rows appended,
// if there is one.
func (t *Table) matchFirstFile(file *ipcfile.File, columns []ipcfile.Column) ([]ipcfile.Column, error) {
	n := len(slices.Concat(t.members...)) // excludes the column of packed rows
	for i, c := range columns[:min(n, len(columns))] {
		if first := t.columns[i]; c.Field.Name == first.Field.Name && (c.Kind == ipcfile.Value) != (first.Kind == ipcfile.Value) {
			return nil, file.WrapError(fmt.Errorf("column %q: %w: the column has a different logical type in %s",
				c.Field.Name, ErrMixedTypes, t.shards[0].Name))
		}
	}
	if err := schema.CheckSameFields(t.shards[0].Name, fieldsOf(t.columns[:n]), file.Name, fieldsOf(columns)); err != nil {
		return nil, err
	}
	for i := range columns {
		propagateTimeUnit(&t.columns[i], &columns[i])
		if first, c := &t.columns[i], &columns[i]; first.Encodings.HashConflicts(c.Encodings) {
			return nil, file.WrapError(fmt.Errorf("column %q has the type %s, but %s in %s; write all files with the same type",
				c.Field.Name, c.Encodings.Hash(), first.Encodings.Hash(), t.shards[0].Name))
		} else if !maps.Equal(first.Encodings, columns[i].Encodings) {
			first.Encodings = first.Encodings.Merge(columns[i].Encodings)
		}
		if first, c := t.columns[i], columns[i]; c.Unit != first.Unit && c.HasRecordedUnit && first.HasRecordedUnit {
			return nil, file.WrapError(fmt.Errorf("column %q: %w: the column has a different time unit in %s",
				c.Field.Name, ErrMixedTypes, t.shards[0].Name))
		} else if c.Kind != first.Kind || c.Unit != first.Unit {
			return nil, file.WrapError(fmt.Errorf("column %q: %w: the column has a different logical type or time unit in %s",
				c.Field.Name, ipcfile.ErrEncoding, t.shards[0].Name))
		}
	}
	columns = appendPackedRows(columns)
	if !slices.EqualFunc(columns, t.columns, samePackedOffset) {
		return nil, fmt.Errorf("shards: files %s and %s cannot be read as one dataset because they have different row layouts; "+
			"open them separately, or rewrite both with shardfeed convert",
			t.shards[0].Name, file.Name)
	}
	return columns, nil
}

// setColumns initializes the table's schema and copy plan from the columns of its first file. names lists the batch
// columns, and members[i] holds the indexes in columns that make up batch column i.
func (t *Table) setColumns(file *ipcfile.File, columns []ipcfile.Column, names []string, matrices map[string][]string, members [][]int) (err error) {
	if t.columnInfo, err = t.describeColumns(file, columns); err != nil {
		return err
	}
	t.columnInfo = t.columnInfo[:len(names)]
	for i, name := range names {
		if matrices[name] != nil {
			field, err := schema.Matrix(name, fieldsOf(columns), members[i])
			if err != nil {
				return err
			}
			if err := t.checkCodesAreExact(field, elementsAt(columns, members[i])); err != nil {
				return err
			}
			hasBool := slices.ContainsFunc(members[i], func(member int) bool { return columns[member].Kind == ipcfile.Bool })
			t.columnInfo[i] = schema.Column{Field: field, Kind: string(ipcfile.Number), Members: matrices[name], HasBoolMember: hasBool}
		}
		t.fields = append(t.fields, t.columnInfo[i].Field)
	}
	if t.lists, err = t.opts.Lists(t.columnInfo); err != nil {
		return err
	}
	t.exemptStructLists()
	t.sizes, t.hasRagged = schema.Sizes(t.fields)
	t.columns, t.members, t.nulls = appendPackedRows(columns), members, make([]int, len(names))
	t.directColumns, t.gather = t.planCopy(nil)
	return nil
}

// checkCodesAreExact returns an error if matrix would round the hash codes of one of its members.
func (t *Table) checkCodesAreExact(matrix batch.Field, members []ipcfile.Column) error {
	const largestExact = 1 << 24
	for _, c := range members {
		recorded, _ := hashcode.ParseType(c.Encodings.Hash()) // an invalid record tells nothing
		if n := max(recorded, t.opts.Hashes[c.Field.Name]); matrix.Type == batch.Float32 && n > largestExact+1 {
			return fault.Optionf("shards: Options.Matrices: matrix %q is float32 because its columns differ in type, which would "+
				"round the hash codes of column %q; put the hashed columns in a matrix of their own, and fill them with integers",
				matrix.Name, c.Field.Name)
		}
	}
	return nil
}

// appendPackedRows appends the storage column that holds the interleaved values of the packed columns. It returns
// columns unchanged if none is packed.
func appendPackedRows(columns []ipcfile.Column) []ipcfile.Column {
	for _, c := range columns {
		if rows, _ := c.Packed(); rows != nil {
			return append(columns, *rows)
		}
	}
	return columns
}

// packedColumnsToFill returns the indexes of the packed columns whose nulls must be replaced. Only shardfeed packs
// columns, and it stores nulls as zeros, so the usual fill value of 0 needs no work. values holds each column's
// data for one record batch.
func packedColumnsToFill(columns []ipcfile.Column, values []ipcfile.Values) (nulls []int) {
	for i, c := range columns {
		hasNonzeroFill := len(bytes.Trim(c.Fill, "\x00")) > 0
		if rows, _ := c.Packed(); rows != nil && values[i].Nulls > 0 && hasNonzeroFill {
			nulls = append(nulls, i)
		}
	}
	return nulls
}

// samePackedOffset reports whether a and b have the same size per row, and are either both unpacked or both packed at
// the same offset.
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

// describeColumns converts columns to schema.Column values, adding the class names.
func (t *Table) describeColumns(file *ipcfile.File, columns []ipcfile.Column) ([]schema.Column, error) {
	if t.opts.Classes == nil {
		if err := file.LoadClasses(context.Background(), source.File{Name: file.Name}); err != nil {
			return nil, file.WrapError(err)
		}
	}
	all := make([]schema.Column, len(columns))
	for i, c := range columns {
		classes, err := file.Classes(c.Field.Name)
		if err != nil {
			return nil, err
		}
		if classes == nil {
			classes = t.opts.Classes[c.Field.Name]
		}
		all[i] = schema.Column{Field: c.Field, Kind: string(c.Kind), Classes: classes}
	}
	return all, nil
}
