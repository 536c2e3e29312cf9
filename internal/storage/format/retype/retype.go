// Package retype converts decoded columns to the types that the user requested, regardless of the file format. A
// column can become float64 or categorical. A categorical column stores integer codes, which index a list of category
// names.
package retype

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Options specifies which columns to convert. The type and field names are part of stored keys, and must not change.
type Options struct {
	// Categories maps each categorical column to the category names that receive the lowest codes.
	Categories map[string][]string
	// Missing maps a column to the category that replaces its nulls. Columns without an entry keep their nulls.
	Missing map[string]string
	// Floats lists the numeric columns to convert to float64.
	Floats []string
}

// Any reports whether any column is to be converted.
func (r Options) Any() bool { return len(r.Categories)+len(r.Floats) > 0 }

// New returns a Retyper. categories replaces r.Categories, and must list every category that occurs in the data.
func New(r Options, categories map[string][]string) Retyper {
	r.Categories = categories
	t := Retyper{Options: r, Advice: "the data file has changed since its categories were collected",
		codes: map[string]map[string]int64{}, aliases: map[spelledColumn]func() map[string]int64{}}
	for column, names := range r.Categories {
		t.codes[column] = make(map[string]int64, len(names))
		for code, name := range slices.Backward(names) {
			t.codes[column][name] = int64(code)
		}
		for _, spelling := range cellSpellings {
			t.aliases[spelledColumn{column, spelling}] = sync.OnceValue(func() map[string]int64 { return aliasesOf(names, spelling) })
		}
	}
	return t
}

// aliasesOf maps the canonical spelling of each name that has another spelling, such as 12.0 or True, to its code.
func aliasesOf(names []string, spelling format.Spelling) map[string]int64 {
	aliases := map[string]int64{}
	for code, name := range slices.Backward(names) {
		if alias := canonical(name, spelling); alias != name {
			aliases[alias] = int64(code)
		}
	}
	return aliases
}

// cellSpellings lists the spellings of CSV cells. A dataset may have files with either one.
var cellSpellings = []format.Spelling{format.PointCells, format.CommaCells}

// spelledColumn identifies a column in the files that have one spelling.
type spelledColumn struct {
	name     string
	spelling format.Spelling
}

// lookUpCell returns the code of a CSV cell that equals a category of the column, but is spelled differently.
func (t Retyper) lookUpCell(column spelledColumn, cell []byte) (code int64, ok bool) {
	name := column.spelling.Canonical(cell)
	if code, ok = t.codes[column.name][string(name)]; !ok {
		code, ok = t.aliases[column]()[string(name)]
	}
	return code, ok
}

// Retyper changes the types of columns.
type Retyper struct {
	Options
	Advice string                      // appended to the error message for an unknown category
	codes  map[string]map[string]int64 // category codes, keyed by column and then by category name
	// aliases holds a function for each column that returns the result of aliasesOf.
	aliases map[spelledColumn]func() map[string]int64
}

// Part wraps p so that its columns are converted as they are read.
func (t Retyper) Part(p format.Part) format.Part {
	read, typed := p.Read, p.Typed
	p.Columns = t.Columns(p.Columns)
	p.Read = func(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
		return read(ctx, notes, func(columns []format.Column) error { return write(t.Columns(columns)) })
	}
	if typed != nil {
		p.Typed = func(columns []format.Column) format.Part {
			columns = slices.Clone(columns)
			for i, c := range columns {
				if t.codes[c.Name] != nil {
					columns[i] = AsText(c)
				}
			}
			return t.Part(typed(columns))
		}
	}
	return p
}

// AsText returns c with its type changed to text, which is how a categorical column is read from its source file.
func AsText(c format.Column) format.Column {
	c.Kind = ipcfile.Text
	c.Type = batch.Uint8
	c.Shape = []int{-1}
	return c
}

// Columns returns the columns converted to the requested types. If a conversion fails, the error is stored in that
// column's Fault field.
func (t Retyper) Columns(columns []format.Column) []format.Column {
	retyped := slices.Clone(columns) // nil stays nil
	for i, c := range columns {
		var err error
		if t.codes[c.Name] != nil && c.Fault == "" {
			c, err = t.encodeCategories(c)
		}
		if err == nil && t.wantsFloat(&c) {
			c.Kind, c.Unsure = ipcfile.Number, false
			to := c.Empty()
			to.Type = batch.Float64
			c, err = c.Convert(to)
		}
		if err != nil {
			c = format.UnreadableColumn(c.Name, c.Rows, err)
		}
		c.PassageEnds = columns[i].PassageEnds
		retyped[i] = c
	}
	return retyped
}

// wantsFloat reports whether c should be converted to float64: it is listed in t.Floats, and contains numbers or
// booleans rather than dates or times.
func (t Retyper) wantsFloat(c *format.Column) bool {
	isNumeric := c.Kind == ipcfile.Number || c.Kind == ipcfile.Bool
	return isNumeric && c.WithoutLooseUnit().Unit == 0 && slices.Contains(t.Floats, c.Name)
}

// encodeCategories converts c to an int64 column of category codes. It returns an error if c contains an unknown
// category. The result has no Classes, because the names may be large, and a table attaches them only once.
func (t Retyper) encodeCategories(c format.Column) (format.Column, error) {
	codeByName := t.codes[c.Name]
	lookUp := func(name []byte) (int64, error) {
		code, ok := codeByName[string(name)]
		if ok {
			return code, nil
		}
		if c.Spelling != format.Verbatim {
			code, ok = t.lookUpCell(spelledColumn{c.Name, c.Spelling}, name)
		}
		switch {
		case ok:
			return code, nil
		case c.HasJSONLists():
			return 0, fault.Optionf("column %q contains lists, but a category is a single value; "+
				"to get a code for each item, use the type hash:N in Options.Types", c.Name)
		}
		return 0, fmt.Errorf("column %q contains unknown category %q; %s", c.Name, string(name), t.Advice)
	}
	coded, err := c.Codes(lookUp)
	missing, fillsNulls := t.Missing[c.Name]
	if err != nil || !fillsNulls || coded.Null == nil {
		return coded, err
	}
	codes := batch.View[int64](coded.Column)
	code, err := lookUp([]byte(missing))
	for i, isNull := range coded.Null {
		if isNull {
			codes[i] = code
		}
	}
	coded.Null = nil
	return coded, err
}

// ClassNames returns the names of the codes in each column that has any. These are the class names in types, and the
// given categories.
func ClassNames(types []format.Column, categories map[string][]string) map[string][]string {
	names := map[string][]string{}
	for _, c := range types {
		if len(categories[c.Name]) > 0 && c.Fault == "" {
			names[c.Name] = categories[c.Name]
		} else if len(c.Classes) > 0 {
			names[c.Name] = c.Classes
		}
	}
	return names
}
