// Package parttest provides test helpers that create input files and read format.Part values. Unlike formattest, it
// imports no format packages, so their internal tests can use it.
package parttest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// ErrContract marks errors that report a violation of the format.Part contract.
var ErrContract = errors.New("the implementation violates the format.Part contract")

func contractErrorf(text string, args ...any) error {
	return format.Mark(fmt.Errorf(text, args...), ErrContract)
}

// Open opens the file or directory at path in format f, and returns its parts. In a directory, it opens only the
// files with f's extensions.
func Open(f *format.Format, path string, opts format.Options) ([]format.Part, error) {
	files, err := source.List(context.Background(), path)
	if err != nil {
		return nil, err
	}
	if len(files) > 1 {
		files = format.FilterByName(files, f.HasSuffix)
	}
	return f.Parts(context.Background(), note.Discard, &format.Set{Files: files, Options: opts})
}

// Read reads all rows of the file or directory at path in format f.
func Read(f *format.Format, path string, opts format.Options) ([]format.Column, error) {
	parts, err := Open(f, path, opts)
	if err != nil {
		return nil, err
	}
	return ReadAll(parts)
}

// ReadAll reads all parts, and concatenates their rows into one block.
func ReadAll(parts []format.Part) ([]format.Column, error) {
	var all table
	for _, p := range parts {
		before := all
		var err error
		for again := true; again; again = errors.Is(err, format.ErrAgain) {
			all = table{p.Name, slices.Clone(before.columns), before.rows}
			err = p.Read(context.Background(), note.Discard, all.add)
		}
		if err == nil {
			err = checkDeclared(p, all.columns, all.rows-before.rows)
		}
		if err != nil {
			return nil, err
		}
	}
	return all.columns, nil
}

// table accumulates the blocks that have been read so far.
type table struct {
	part    string // the name of the part being read, for error messages
	columns []format.Column
	rows    int
}

// add appends the rows of block to t, filling missing columns with nulls.
func (t *table) add(block []format.Column) (err error) {
	rows := block[0].Rows
	byName := map[string]format.Column{}
	for _, c := range block {
		byName[c.Name] = c
		if err := Check(c, rows); err != nil {
			return err
		}
	}
	for i, old := range t.columns {
		c, ok := byName[old.Name]
		if !ok {
			c = format.Nulls(old.Name, rows)
		}
		if t.columns[i], err = join(old, c); err != nil {
			return fmt.Errorf("%s: %w", t.part, err)
		}
		delete(byName, old.Name)
	}
	for _, c := range block {
		if _, isNew := byName[c.Name]; isNew {
			c, err := join(format.Nulls(c.Name, t.rows), c)
			if err != nil {
				return err
			}
			t.columns = append(t.columns, c)
		}
	}
	t.rows += rows
	return nil
}

// checkDeclared verifies that the row count and columns that p declares match the rows and columns actually read.
func checkDeclared(p format.Part, columns []format.Column, rows int) error {
	if p.Rows >= 0 && p.Rows != rows {
		return contractErrorf("part %s returned %d rows, but declared %d; set Rows to -1 if the count is unknown", p.Name, rows, p.Rows)
	}
	if rows == 0 {
		return nil
	}
	for i, c := range p.Columns {
		if i >= len(columns) {
			return contractErrorf("part %s did not return the declared column %s", p.Name, c.Name)
		}
		if _, err := format.Merge(c, columns[i]); c.Name != columns[i].Name || err != nil {
			return contractErrorf("part %s returned column %s of type %v, but declared column %s of type %v",
				p.Name, columns[i].Name, columns[i], c.Name, c)
		}
	}
	return nil
}

// Equal reports whether two columns have the same name, type and rows.
func Equal(a, b format.Column) bool {
	return a.Name == b.Name && a.String() == b.String() && a.Rows == b.Rows && bytes.Equal(a.Data, b.Data) &&
		slices.Equal(a.Offsets, b.Offsets) && slices.Equal(a.Null, b.Null) && slices.Equal(a.NullValues, b.NullValues)
}

// CheckWanted checks that each of the first 50 columns has the same values when it is the only column selected.
func CheckWanted(t *testing.T, columns []format.Column, open func(format.Wanted) ([]format.Part, error)) {
	t.Helper()
	for i, want := range columns[:min(len(columns), 50)] {
		parts, err := open(format.Wanted{want.Name})
		if err != nil {
			t.Fatal(err)
		}
		got, err := ReadAll(parts)
		if err != nil || len(got) != len(columns) || !Equal(got[i], want) {
			t.Errorf("%s: reading only column %q failed or returned different values (error: %v)", parts[0].Name, want.Name, err)
		}
	}
}

// Check verifies that c has the given number of rows, and that its data, offsets and null flags are consistent.
func Check(c format.Column, rows int) error {
	size, want := c.RowBytes(), c.Rows
	if c.Ragged() {
		size = c.Item().RowBytes()
		if len(c.Offsets) != c.Rows+1 || c.Offsets[0] != 0 {
			return contractErrorf("column %q has invalid offsets %v for %d rows", c.Name, c.Offsets, c.Rows)
		}
		want = int(c.Offsets[c.Rows])
		if !slices.IsSorted(c.Offsets) {
			return contractErrorf("column %q: row offsets are not in ascending order: %v", c.Name, c.Offsets)
		}
	}
	wrongDataSize := c.Kind != "" && len(c.Data) != want*size
	wrongNullSize := c.Null != nil && len(c.Null) != rows
	if c.Rows != rows || wrongDataSize || wrongNullSize {
		return contractErrorf("column %q has inconsistent sizes: %d rows (want %d), %d bytes, %d null flags",
			c.Name, c.Rows, rows, len(c.Data), len(c.Null))
	}
	return nil
}

// join concatenates the rows of a and b, converting them to a common type.
func join(a, b format.Column) (format.Column, error) {
	to, err := format.Merge(a, b)
	if err != nil {
		return a, err
	}
	if a.Null == nil && b.Null != nil {
		a.Null = make([]bool, a.Rows)
	}
	if a.Null != nil {
		null := b.Null
		if null == nil {
			null = make([]bool, b.Rows)
		}
		a.Null = append(a.Null, null...)
	}
	if to.Kind != "" {
		c := b.As(to)
		null := a.Null
		a = a.As(to)
		a.Null = null
		a.Data = append(bytes.Clone(a.Data), c.Data...)
		for _, end := range c.Offsets[min(1, len(c.Offsets)):] {
			a.Offsets = append(a.Offsets, a.Offsets[a.Rows]+end)
		}
	}
	a.Rows += b.Rows
	return a, nil
}

// ReadText writes content to a temporary file with the given name, and reads it in format f.
func ReadText(t *testing.T, f *format.Format, name, content string) ([]format.Column, error) {
	t.Helper()
	dir := t.TempDir()
	Write(t, dir, name, content)
	return Read(f, slashpath.Join(dir, name), format.Options{})
}
