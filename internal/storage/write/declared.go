package write

import (
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write/typed"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// Declare returns the column types that the source of a copy declares. It is used by convert and the Python package.
// columns must come from a table opened with Options.Whole, and classes maps column names to class names.
//
// Such columns do not describe the types inside nested values, or whether binary values are UUIDs. If that information
// is needed, Declare calls each function in inFiles, which must return [DeclaredInFiles] for one path of the table.
// The first result that contains a key determines its type.
func Declare(columns []storage.Column, classes map[string][]string, inFiles ...func() []coltype.Type) []coltype.Type {
	types := make([]coltype.Type, len(columns))
	for i, c := range columns {
		if c.Classes == nil {
			c.Classes = classes[c.Name]
		}
		types[i] = typed.Declare(c.Field, c.Kind, c.Classes)
	}
	mayBeNull := func(c storage.Column) bool { return c.Kind == "number" && c.Type == batch.Float64 && len(c.Shape) == 0 }
	if !slices.ContainsFunc(columns, func(c storage.Column) bool { return isNested(c) || mayBeNull(c) || c.Kind == "binary" }) {
		return types
	}
	isKnown := make([]bool, len(columns))
	for _, read := range inFiles {
		declared := read()
		for i, c := range columns {
			t := coltype.Find(declared, c.Name, i)
			switch {
			case t == nil:
			case isKnown[i]:
				dropConflictingNotes(&types[i], t)
			case isNested(c) || mayBeNull(c) && t.Kind == coltype.Null || c.Kind == "binary" && t.Kind == coltype.Bytes:
				types[i] = *t
				isKnown[i] = true
			}
		}
	}
	return types
}

func isNested(c storage.Column) bool { return c.Kind == "value" || c.Kind == "json" }

// dropConflictingNotes recursively clears the metadata of t, such as class names, wherever other has different
// metadata.
func dropConflictingNotes(t, other *coltype.Type) {
	if t.Kind != other.Kind {
		return
	}
	if t.Notes != other.Notes && other.Notes != (coltype.Notes{}) {
		t.Notes = coltype.Notes{}
	}
	for i := range t.Of {
		if t.Kind != coltype.Struct {
			dropConflictingNotes(&t.Of[i], &other.Of[i])
		} else if field := coltype.Find(other.Of, t.Of[i].Name, i); field != nil {
			dropConflictingNotes(&t.Of[i], field)
		}
	}
}

// DeclaredInFiles returns the types of the keys in the first file of a dataset, for use with [Declare].
//
// For Arrow and Parquet, the types come from the schema. For other formats, the batch columns of the first rows
// determine which values are JSON and which numbers are floats. If the file cannot be read twice, such as a pipe,
// the result is nil. That is not an error, because each value also carries its own type.
func DeclaredInFiles(path string, opts storage.Options) []coltype.Type {
	if disk.IsPipe(path) {
		return nil
	}
	warn, subject := opts.WithDefaults().Warn, "which types the files of "+redact.Path(path)+" declare"
	opts = opts.ForDeclaredTypes()
	whole, err := storage.OpenStream(path, opts)
	if err != nil {
		fault.WarnIfUnchecked(warn, subject, err)
		return nil
	}
	defer whole.Close()
	types, err := whole.DeclaredTypes()
	fault.WarnIfUnchecked(warn, subject, err)
	if err != nil || whole.Head() == nil || declaresAll(types, whole.Head().Columns()) {
		return types
	}
	opts.Whole = false
	flat, err := storage.OpenStream(path, opts)
	if err != nil {
		fault.WarnIfUnchecked(warn, subject, err)
		return types
	}
	defer flat.Close()
	units := flat.TimeUnits()
	for _, key := range whole.Head().Columns() {
		if coltype.Find(types, key.Name, 0) == nil && flat.Head() != nil {
			columns := flat.Head().Columns()
			types = append(types, inferKeyType(key.Name, columns, flatColumnIndices(key.Name, columns, whole.Head().Columns()), units))
		}
	}
	return types
}

// declaredForColumns is DeclaredInFiles for a caller that knows the dataset's columns. If the first file's schema
// declares them all, it decodes no rows.
func declaredForColumns(path string, opts storage.Options, columns []storage.Column) []coltype.Type {
	if disk.IsPipe(path) {
		return nil
	}
	if s, err := storage.OpenSchema(path, opts.ForDeclaredTypes()); err == nil { // else DeclaredInFiles reports it
		defer s.Close()
		if types, err := s.DeclaredTypes(); err == nil && declaresAll(types, columns) { // else DeclaredInFiles reports it
			return types
		}
	}
	return DeclaredInFiles(path, opts)
}

// declaresAll reports whether types has an entry for each of the columns.
func declaresAll(types []coltype.Type, columns []storage.Column) bool {
	for i, c := range columns {
		if coltype.Find(types, c.Name, i) == nil {
			return false
		}
	}
	return true
}

// inferKeyType reconstructs the possibly nested type of the top-level field key from its flattened columns. indices
// lists the positions of those columns in flat, and units maps column names to time units.
func inferKeyType(key string, flat []storage.Column, indices []int, units map[string]time.Duration) coltype.Type {
	root := coltype.Type{Base: coltype.Base{Name: key}}
	if len(indices) == 0 {
		root.Facts = coltype.Hidden
	}
	for _, i := range indices {
		c, t := flat[i], &root
		for _, name := range strings.Split(c.Name[len(key):], ".")[1:] {
			if t.Kind != coltype.Struct {
				*t = coltype.Type{Base: coltype.Base{Name: t.Name, Kind: coltype.Struct}}
			}
			if coltype.Find(t.Of, name, 0) == nil {
				t.Of = append(t.Of, coltype.Type{Base: coltype.Base{Name: name}})
			}
			t = coltype.Find(t.Of, name, 0)
		}
		name := t.Name
		*t = typed.Declare(c.Field, c.Kind, c.Classes)
		t.Name = name
		if c.Kind == "binary" { // it may be a struct of bytes and a path
			t.Facts |= coltype.AsBytes
		}
		for ; t.Kind == coltype.List; t = &t.Of[0] {
			t.Facts &^= coltype.Tensor // the original rows may contain lists instead of tensors
		}
		t.Facts |= coltype.Guessed
		t.Unit = units[c.Name]
	}
	return root
}
