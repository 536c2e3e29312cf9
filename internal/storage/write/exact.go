package write

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/value"
)

// exactCopier copies a table while preserving details that batches lose, such as decimal digits, time zones, and
// which fields an object has. It reopens the files with Options.Whole, and writes an additional "exact" column with
// the original values of each affected top-level field. See value.Meaning.
type exactCopier struct {
	*storage.Originals
	whole    *storage.Table // provides the original values of keys; nil if keys is empty
	keys     []exactKey
	meanings map[string]string
}

// exactKey describes a top-level field whose original values are stored in an extra column, because flattening it
// into batch columns loses information.
type exactKey struct {
	name    string
	columns []int                   // the indices of the field's batch columns
	fills   map[string]filledColumn // the columns whose nulls are filled, by name
}

// filledColumn identifies a batch column whose nulls are replaced through Options.Fill or FillText.
type filledColumn struct {
	column     int
	isExplicit bool // whether the option lists the column by name, rather than through "*"
}

// open determines which fields of the table flat lose information in batches, and reopens the files to read their
// original values.
func (x *exactCopier) open(ctx context.Context, flat *storage.Table) error {
	all, err := storage.Open(x.Path, x.Whole)
	if err != nil {
		return err
	}
	defer all.Close()
	x.meanings = map[string]string{}
	opts := x.Whole
	opts.Columns, opts.Matrices = nil, nil
	for i, c := range all.Columns() {
		key := exactKey{name: c.Name, columns: flatColumnIndices(c.Name, flat.Columns(), all.Columns())}
		if slices.ContainsFunc(key.columns, func(k int) bool { return padsOrTruncates(x.Flat, flat.Columns()[k]) }) {
			continue
		}
		key.fills = filledColumns(x.Flat, key.columns, flat.Columns())
		isSingleColumn := len(key.columns) == 1 && flat.Columns()[key.columns[0]].Name == c.Name
		isUnchangedJSON := c.Kind == "json" && isSingleColumn && len(key.fills) == 0
		if !isNested(c) || isUnchangedJSON {
			continue
		}
		if isSingleColumn && flat.Columns()[key.columns[0]].Kind != "json" {
			flatColumn := flat.Columns()[key.columns[0]]
			t, isNumeric, err := inferNumberType(ctx, all, i)
			if err != nil {
				return err
			}
			isList := len(flatColumn.Shape) > 0 && (isNumeric || flatColumn.Kind == "number" || flatColumn.Kind == "bool")
			isBool := isNumeric && t == value.Bool && flatColumn.Kind != "bool"
			if flatColumn.Ragged() && flatColumn.Type != batch.Uint8 && isNumeric { // ragged rows are read back as lists anyway
				continue
			}
			x.meanings[c.Name] = value.Meaning{List: isList, Bool: isBool}.String()
			if isNumeric {
				continue
			}
		}
		if all.Len() != flat.Len() { // SkipBad skipped different rows in the two tables, so they cannot be joined
			if keepsValue := isSingleColumn && flat.Columns()[key.columns[0]].Kind == "json" && !x.HasRichTypes; keepsValue {
				continue
			}
			return fault.Optionf("shards: %s: cannot copy column %q with its original type, because some rows can be read only as whole values, "+
				"but not into batches; repair or remove the bad rows, or omit the column from Options.Columns", redact.Path(x.Path), c.Name)
		}
		exact := value.Meaning{Exact: true, Key: c.Name}
		nulls, err := inferNullHandling(ctx, all, i)
		if err != nil {
			return err
		}
		for _, k := range key.columns {
			name := flat.Columns()[k].Name
			exact.Columns = append(exact.Columns, name)
			member := value.ParseMeaning(x.meanings[name])
			member.Member, member.Nulls = true, nulls(name)
			x.meanings[name] = member.String()
		}
		x.meanings[c.Name+value.ExactSuffix] = exact.String()
		x.keys, opts.Columns = append(x.keys, key), append(opts.Columns, c.Name)
	}
	if len(x.keys) > 0 {
		if len(x.Whole.Matrices)+len(opts.Types)+len(opts.Categories) > 0 { // these options may refer to other columns
			opts = x.Whole
		}
		x.whole, err = storage.Open(x.Path, opts)
	}
	return err
}

// Follow implements storage.OriginalsReader.
func (x *exactCopier) Follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error {
	if x.whole == nil {
		return nil
	}
	return x.whole.Follow(epoch)
}

// Close implements storage.OriginalsReader.
func (x *exactCopier) Close() error {
	if x.whole == nil {
		return nil
	}
	return x.whole.Close()
}

// padsOrTruncates reports whether opts may pad or truncate the lists in column c.
func padsOrTruncates(opts storage.Options, c storage.Column) bool {
	_, padded := opts.Pad[c.Name]
	_, allPadded := opts.Pad["*"]
	isList := c.Ragged() && (c.Kind == "number" || c.Kind == "bool")
	return padded || isList && (allPadded || opts.MaxLength > 0)
}

// filledColumns returns the columns at the given indices whose nulls are replaced through Options.Fill or FillText,
// keyed by name.
func filledColumns(opts storage.Options, indices []int, columnInfo []storage.Column) map[string]filledColumn {
	has := func(name string) bool {
		_, number := opts.Fill[name]
		_, text := opts.FillText[name]
		return number || text
	}
	fills := map[string]filledColumn{}
	for _, i := range indices {
		if name := columnInfo[i].Name; has(name) || has("*") {
			fills[name] = filledColumn{column: i, isExplicit: has(name)}
		}
	}
	return fills
}

// inferNullHandling samples the first rows of a nested column to determine how the nulls in its fields should be
// filled. The returned function maps a field's dotted path to its value.Meaning.Nulls setting.
func inferNullHandling(ctx context.Context, table *storage.Table, column int) (func(name string) string, error) {
	nulls := map[string]string{}
	isJSON := false
	record := func(name string, v []byte) []byte {
		tag, body, _, _ := value.Next(v) // a malformed value has no tag
		if tag == value.Null && len(body) > 0 {
			tag = value.Tag(body[0]) // the type of the missing value
		}
		switch tag {
		case value.JSON:
			isJSON = isJSON || name == table.Columns()[column].Name
			nulls[name] = value.NullsStay
		case value.Null, value.Struct, value.Image, value.Decimal, value.Timestamp, value.Date, value.Time, value.Duration:
			nulls[name] = value.NullsStay
		case value.List, value.Fixed, value.Numbers:
			nulls[name] = value.NullsAreList
		}
		return nil
	}
	for row := range min(table.Len(), 64) {
		b, err := table.Read(ctx, batch.Step{Index: row, Samples: []int{row}})
		if err != nil {
			return nil, err
		}
		if table.Columns()[column].Kind == "json" {
			isJSON = true
		} else {
			new(value.Buffer).ReplaceFields(b.Layout.At(b.Slab, column).Data, table.Columns()[column].Name, record)
		}
		b.Release()
	}
	return func(name string) string {
		if isJSON { // JSON nulls are untyped
			return value.NullsStay
		}
		return nulls[name]
	}, nil
}

// flatColumnIndices returns the indices in flat of the columns that the top-level field key was flattened into. whole
// lists all top-level fields, so that a field named "a.b" is not mistaken for a child of "a".
func flatColumnIndices(key string, flat, whole []storage.Column) (columns []int) {
	for i, c := range flat {
		isChild := strings.HasPrefix(c.Name, key+".") && !slices.ContainsFunc(whole, func(w storage.Column) bool { return w.Name == c.Name })
		if c.Name == key || isChild {
			columns = append(columns, i)
		}
	}
	return columns
}

// inferNumberType samples the first rows of a column, and reports whether it contains plain numbers rather than, for
// example, times or decimals. If so, t is their type.
func inferNumberType(ctx context.Context, table *storage.Table, column int) (t batch.Type, isNumeric bool, err error) {
	for row := range min(table.Len(), 64) {
		b, err := table.Read(ctx, batch.Step{Index: row, Samples: []int{row}})
		if err != nil {
			return 0, false, err
		}
		t, found, onlyNumbers := value.NumberType(b.Layout.At(b.Slab, column).Data)
		b.Release()
		if found || !onlyNumbers {
			return t, found, nil
		}
	}
	return 0, false, nil
}

// copyExactly implements Writer.Copy for a table with Originals. Along with the batch columns for step, it writes
// extra columns that preserve the original values.
func copyExactly(ctx context.Context, w *mapped.Writer, from *storage.Table, step batch.Step) error {
	reader, err := from.Originals().Reader(func() (storage.OriginalsReader, error) {
		x := &exactCopier{Originals: from.Originals()}
		return x, x.open(ctx, from)
	})
	if err != nil {
		return err
	}
	x := reader.(*exactCopier)
	return w.CopyWith(ctx, from.Reader(), step, metadataForCopy(from, x.meanings), func(flat []batch.Column) (exact []batch.Column, err error) {
		if x.whole == nil {
			return nil, nil
		}
		b, err := x.whole.Read(ctx, step)
		if err != nil {
			return nil, err
		}
		defer b.Release()
		for _, key := range x.keys {
			i := slices.IndexFunc(x.whole.Columns(), func(c storage.Column) bool { return c.Name == key.name })
			c, err := key.buildColumn(b.Layout.At(b.Slab, i), flat, from.Columns())
			if err != nil {
				return nil, fmt.Errorf("shards: column %q: %w", key.name, err)
			}
			exact = append(exact, c)
		}
		return exact, nil
	})
}

// buildColumn returns a column that stores the original values in whole as tagged JSON. A row is left empty if it can
// be recovered from the flattened columns in flat, which columnInfo describes.
func (k exactKey) buildColumn(whole batch.Column, flat []batch.Column, columnInfo []storage.Column) (c batch.Column, err error) {
	c = batch.Column{Field: batch.Field{Name: k.name + value.ExactSuffix, Type: batch.Uint8, Shape: []int{-1}}, Rows: whole.Rows, Offsets: []int32{0}}
	for row := range whole.Rows {
		if v := k.fillNulls(whole.Row(row).Data, flat, columnInfo, row); !k.isRecoverable(v, flat, columnInfo, row) {
			known := value.References{}
			for _, i := range k.columns {
				if kind := columnInfo[i].Kind; kind != "number" && kind != "bool" {
					var flatValue value.Buffer
					flatValue.Row(flat[i], kind, row, nil)
					known.Add(flat[i].Name, flatValue)
				}
			}
			if c.Data, err = value.AppendTagged(c.Data, v, known); err != nil {
				return c, err
			}
		}
		if len(c.Data) > math.MaxInt32 {
			return c, errors.New("column data exceeds the 2 GiB limit; copy fewer rows at a time")
		}
		c.Offsets = append(c.Offsets, int32(len(c.Data)))
	}
	return c, nil
}

// fillNulls returns the encoded value v with its null fields replaced by their fill values, matching the rows that
// Python reads. The fill values are taken from the given row of the flattened columns in flat.
func (k exactKey) fillNulls(v []byte, flat []batch.Column, columnInfo []storage.Column, row int) []byte {
	if len(k.fills) == 0 {
		return v
	}
	var filled value.Buffer
	filled.ReplaceFields(v, k.name, func(name string, v []byte) []byte {
		var replacement value.Buffer
		null, typed := value.IsNull(v)
		f, ok := k.fills[name]
		switch {
		case !ok || !null || !typed && !f.isExplicit:
		case typed && batch.Type(v[len(v)-1]) == value.Bool: // the flattened column may have been converted to float64
			replacement.Bool(slices.ContainsFunc(flat[f.column].Row(row).Data, func(b byte) bool { return b != 0 }))
		case columnInfo[f.column].Kind == "json" && len(flat[f.column].Row(row).Data) == 0:
			replacement.Add(value.List, nil)
		default:
			replacement.Row(flat[f.column], columnInfo[f.column].Kind, row, nil)
		}
		return replacement
	})
	return filled
}

// isRecoverable reports whether the original value v can be recovered exactly from the given row of the flattened
// columns in flat, so that it need not be stored separately.
func (k exactKey) isRecoverable(v []byte, flat []batch.Column, columnInfo []storage.Column, row int) bool {
	if null, _ := value.IsNull(v); null {
		_, isFilled := k.fills[k.name]
		return !isFilled
	}
	if len(k.columns) != 1 || columnInfo[k.columns[0]].Name != k.name {
		return false
	}
	switch i := k.columns[0]; columnInfo[i].Kind {
	case "number":
		t, found, isNumeric := value.NumberType(v)
		return isNumeric && (!found || t == flat[i].Type)
	case "json":
		text, err := value.AppendTagged(nil, v, nil)
		return err == nil && bytes.Equal(text, flat[i].Row(row).Data) && !bytes.Contains(text, []byte(`{"$$`))
	}
	return false
}
