package write

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write/typed"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// TypedReader reads the rows of a table for package typed. It is used by convert.
//
// Plain keys come from the table's own batches. For all others, it opens the files again with Options.Whole.
type TypedReader struct {
	flat, whole *storage.Table // either may be nil
	keys        []typedKey
}

// typedKey describes where a TypedReader reads one top-level field from.
type typedKey struct {
	declared     coltype.Type // the field's type in the source schema
	isWhole      bool         // read from TypedReader.whole instead of TypedReader.flat
	column       int          // the column index in that table
	isClassImage bool         // the dataset stores its images in one directory per class
}

// NewTypedReader returns a reader for t, which the caller must close. It returns nil if the table's options modify
// nested values or times in batches, or select individual struct fields. In that case, use [Writer.Copy], which
// preserves both the batches and the original rows.
func NewTypedReader(t *storage.Table) (_ *TypedReader, err error) {
	r := &TypedReader{flat: t}
	x := t.Originals()
	if x == nil {
		for i, declared := range Declare(t.Columns(), t.Categories()) {
			r.addKey(typedKey{declared: declared, column: i, isClassImage: t.ByClass()})
		}
		return r, nil
	}
	opts := x.Whole
	opts.ImageNames = true
	if r.whole, err = storage.Open(x.Path, opts); err != nil {
		return nil, err
	}
	if r.whole.Len() != t.Len() {
		return nil, r.Close()
	}
	selectsStructFields := len(r.whole.Paths()) > 0 && r.hasFlattenedFields()
	if selectsStructFields || !r.chooseKeys(x) {
		return nil, r.Close()
	}
	var names []string
	for _, key := range r.keys {
		if key.isWhole {
			names = append(names, key.declared.Name)
		}
	}
	switch {
	case len(names) == len(r.keys):
		r.flat = nil
	case len(names) == 0:
		err = r.Close()
	case len(opts.Matrices)+len(opts.Types)+len(opts.Categories) == 0: // these options may refer to other columns
		if err := r.Close(); err != nil {
			return nil, err
		}
		opts.Columns = names
		r.whole, err = storage.Open(x.Path, opts)
	}
	if err != nil {
		return nil, err
	}
	for i := range r.keys {
		if key := &r.keys[i]; key.isWhole {
			key.column = columnIndex(r.whole.Columns(), key.declared.Name)
		}
	}
	return r, nil
}

func (r *TypedReader) addKey(key typedKey) {
	if slices.Contains(r.flat.PandasIndex(), key.declared.Name) {
		key.declared.Facts |= coltype.Index
	}
	key.declared.Hash = r.flat.Traits().Encodings[key.declared.Name].Hash()
	r.keys = append(r.keys, key)
}

// AddHiddenKeys adds the keys that appear in rows but not in batches, such as a JSON key that is always null. A reader
// of nested values already includes them. Call it once, before Tables and Read.
func (r *TypedReader) AddHiddenKeys() (err error) {
	if r.flat == nil || r.flat.Originals() != nil {
		return nil
	}
	if r.whole, err = r.flat.OpenWithHiddenKeys(); r.whole == nil {
		return err
	}
	if r.whole.Len() != r.flat.Len() || len(r.whole.Columns()) == len(r.keys) { // SkipBad may skip different rows in the two tables
		return r.Close()
	}
	for i, c := range r.whole.Columns() {
		if columnIndex(r.flat.Columns(), c.Name) < 0 {
			hidden := coltype.Type{Base: coltype.Base{Name: c.Name}, Facts: coltype.Hidden}
			r.keys = slices.Insert(r.keys, min(i, len(r.keys)), typedKey{declared: hidden, isWhole: true, column: i})
		}
	}
	return nil
}

func columnIndex(columns []storage.Column, name string) int {
	return slices.IndexFunc(columns, func(c storage.Column) bool { return c.Name == name })
}

// hasFlattenedFields reports whether any column of r.whole is an individual struct field rather than a top-level
// value.
func (r *TypedReader) hasFlattenedFields() bool {
	paths := r.whole.Paths()
	return slices.ContainsFunc(r.whole.Columns(), func(c storage.Column) bool { return paths[c.Name] != nil })
}

// chooseKeys populates r.keys, deciding for each top-level field whether to read it from r.flat or r.whole. It
// returns false if the table's options fill, pad or truncate a nested field, which TypedReader does not support.
func (r *TypedReader) chooseKeys(x *storage.Originals) bool {
	flat, whole := r.flat.Columns(), r.whole.Columns()
	hasImages := slices.ContainsFunc(flat, func(c storage.Column) bool { return c.Kind == "image" }) // avoid decoding images in both tables
	inFiles := func() []coltype.Type {
		if x.HasRichTypes { // the schema declares the types, so no rows have to be decoded
			return declaredForColumns(x.Path, x.Whole, whole)
		}
		return DeclaredInFiles(x.Path, x.Whole)
	}
	for i, declared := range Declare(whole, r.flat.Categories(), inFiles) {
		indices := flatColumnIndices(declared.Name, flat, whole)
		isChanged := len(filledColumns(x.Flat, indices, flat)) > 0 || slices.ContainsFunc(indices, func(k int) bool { return padsOrTruncates(x.Flat, flat[k]) })
		key := typedKey{declared: declared, column: columnIndex(flat, declared.Name)}
		isPlain := !isNested(whole[i]) && key.column >= 0 && declared.Kind != coltype.Null
		isImage := key.column >= 0 && flat[key.column].Kind == "image"
		if isChanged && !isPlain && !isImage {
			return false
		}
		key.isWhole = !isPlain || isImage || hasImages && !isChanged
		if !key.isWhole && declared.Kind != coltype.Bytes { // options may have changed its shape
			key.declared = typed.Declare(flat[key.column].Field, flat[key.column].Kind, flat[key.column].Classes)
		}
		r.addKey(key)
	}
	return true
}

// Tables returns the tables that Read reads, for [storage.Table.Follow].
func (r *TypedReader) Tables() []*storage.Table {
	return slices.DeleteFunc([]*storage.Table{r.flat, r.whole}, func(t *storage.Table) bool { return t == nil })
}

// Read calls use with the rows step.Samples. They are valid until it returns.
func (r *TypedReader) Read(ctx context.Context, step batch.Step, use func(typed.Rows) error) error {
	rows := typed.Rows{Len: len(step.Samples), Columns: make([]typed.Column, len(r.keys))}
	if r.flat != nil {
		b, nulls, err := r.flat.Reader().ReadNulls(ctx, step)
		if err != nil {
			return err
		}
		defer b.Release()
		for i := range r.keys {
			if key := &r.keys[i]; !key.isWhole {
				p := typed.Piece{Column: b.Layout.At(b.Slab, key.column), Kind: r.flat.Columns()[key.column].Kind}
				if nulls != nil {
					p.Null, p.NullValues = nulls[key.column].Rows, nulls[key.column].Values
				}
				if rows.Columns[i], err = key.flatColumn(p); err != nil {
					return err
				}
			}
		}
	}
	if r.whole != nil {
		b, err := r.whole.Read(ctx, step)
		if err != nil {
			return err
		}
		defer b.Release()
		for i := range r.keys {
			if key := &r.keys[i]; key.isWhole {
				p, err := typed.Whole(b.Layout.At(b.Slab, key.column), value.Changes{}, &key.declared)
				if err != nil {
					return err
				}
				rows.Columns[i] = typed.Column{Name: key.declared.Name, Pieces: []typed.Piece{p}, Mixed: true}
			}
		}
	}
	return use(rows)
}

// flatColumn wraps p, the values of this field from an ordinary flattened batch, in a typed.Column. JSON text is
// parsed into encoded values.
func (k *typedKey) flatColumn(p typed.Piece) (_ typed.Column, err error) {
	p.Origin.Declared = &k.declared
	if k.isClassImage && p.Kind == "image" {
		p.Kind = "photo"
	}
	c := typed.Column{Name: k.declared.Name, Pieces: []typed.Piece{p}, Mixed: true}
	if p.Kind == "json" {
		var scratch value.Buffer
		texts := typed.Values(p.Rows, func(to *value.Buffer, row int) { *to = append(*to, c.Value(row, &scratch)...) })
		texts.Name = p.Name
		c.Pieces[0], err = typed.Whole(texts.Column, value.Changes{}, &k.declared)
	}
	return c, err
}

// Close closes any table that the reader itself has opened.
func (r *TypedReader) Close() error {
	if r.whole == nil {
		return nil
	}
	whole := r.whole
	r.whole = nil
	return whole.Close()
}
