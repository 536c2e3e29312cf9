package view

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file reads the classes of a stratified split from a column.

// ReadClasses returns the class of each sample, for Split. Samples have the same class if they have the same value in
// column. Classes are numbered in order of first occurrence, as the Python package numbers them, because those numbers
// break ties between classes.
func (s *Set) ReadClasses(column string) ([]int, error) {
	if len(s.findNodes(isGrouping)) > 0 {
		return nil, s.errorf("cannot split %s by class; call SplitByClass before Pack or Bucket", s.sampleKind())
	}
	if err := s.discoverCustomColumns(); err != nil {
		return nil, err
	}
	fixed := s.Freeze()
	classTables := map[*sourceTable]Table{}
	chunkRows := 1 << 14
	for _, t := range fixed.tables() {
		classTable, err := t.openClassColumn(column)
		if err != nil {
			return nil, s.errorf("cannot split by column %q: %w", column, err)
		}
		defer classTable.Close()
		classTables[t] = classTable
		if t.isCustom() { // user code returns all columns, which may be large
			chunkRows = customChunkRows
		}
	}
	if fixed.hasRemoteFiles() {
		s.warn(fmt.Sprintf("%s: each rank reads all of column %q to split %d rows by class, and formats such as tar are "+
			"downloaded in full; to avoid the download, pass the classes to Split", s.name, column, fixed.numSamples))
	}
	classes := make([]int, 0, fixed.numSamples)
	numberOf := map[classKey]int{}
	for len(classes) < fixed.numSamples {
		t, rows := fixed.rowsInSameTable(len(classes), min(fixed.numSamples, len(classes)+chunkRows))
		keys, err := t.readClassKeys(t.opts.Context, classTables[t], rows)
		if err != nil {
			return nil, s.errorf("cannot split by column %q: %w", column, err)
		}
		for _, key := range keys {
			if _, isKnown := numberOf[key]; !isKnown {
				numberOf[key] = len(numberOf)
			}
			classes = append(classes, numberOf[key])
		}
	}
	return classes, nil
}

// classKey identifies a class across tables. It is the class name if there is one, because two tables may number
// the same names differently.
type classKey struct {
	name  string
	label int64
}

// openClassColumn opens a second reader for the table that reads only the named column, including its null flags.
func (t *sourceTable) openClassColumn(column string) (Table, error) {
	opts := t.optionsForColumns([]string{column})
	opts.Nulls = true
	opts.MaxLength = 0 // this option is an error without a list column to truncate
	classTable, err := t.open(opts)
	if err != nil {
		return nil, err
	}
	if columns := classTable.Columns(); len(columns) != 1 || !isClassColumn(columns[0]) {
		err = errors.New("the column must contain one integer, boolean or string in each row; " +
			"compute the classes yourself, and pass them to Split")
	} else if classTable.Len() != t.Len() {
		err = fmt.Errorf("the column has %d values, but %s has %d rows after bad rows are skipped; "+
			"pass the classes to Split instead", classTable.Len(), t.name, t.Len())
	}
	if err != nil {
		classTable.Close()
		return nil, err
	}
	return classTable, nil
}

// isClassColumn reports whether each row of c is one string, boolean or integer.
func isClassColumn(c storage.Column) bool {
	if c.Kind == "string" {
		return len(c.Shape) == 1
	}
	isNumeric := c.Kind == "number" || c.Kind == "bool"
	return isNumeric && len(c.Shape) == 0 && !value.IsFloat(c.Type)
}

// readClassKeys returns the class of each of the given rows. classTable is a result of openClassColumn.
func (t *sourceTable) readClassKeys(ctx context.Context, classTable Table, rows []int) ([]classKey, error) {
	var b *batch.Batch
	var err error
	if t.isCustom() {
		b, err = t.customSource().limit.call(ctx, classTable.Read, rows)
	} else {
		b, err = classTable.Read(ctx, batch.Step{Samples: rows})
	}
	if err != nil {
		return nil, err
	}
	defer b.Release()
	if !slices.Equal(b.Samples, rows) {
		return nil, fmt.Errorf("the Read method of %s dropped or reordered rows; pass the classes to Split instead", t.name)
	}
	schema := classTable.Columns()[0]
	if _, isFilled := t.fillValue(schema.Name); !isFilled {
		for k, null := range b.Nulls[schema.Name] {
			if null.Any() {
				return nil, fmt.Errorf("row %d of %s is null; exclude the rows without a class by calling Select first", rows[k], t.name)
			}
		}
	}
	keys, values := make([]classKey, len(rows)), b.Column(schema.Name)
	if schema.Kind == "string" {
		texts := newListColumn(values)
		for k := range keys {
			text, _ := texts.row(k)
			keys[k].name = string(text)
		}
		return keys, nil
	}
	for k, label := range batch.Append([]int64{}, values) {
		if 0 <= label && label < int64(len(schema.Classes)) {
			keys[k].name = schema.Classes[label]
		} else {
			keys[k].label = label
		}
	}
	return keys, nil
}
