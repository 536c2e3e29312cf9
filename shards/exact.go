package shards

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards/internal/discover"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// exactRows lets a copy of a table keep what its rows have and its batches lack, such as the
// digits of decimals, time zones, and which keys an object has. It opens the same files again with
// Options.Whole, and gives the copy an exact column for each such key: see value.Meaning.
type exactRows struct {
	path string
	opts Options // for the whole values, which are neither filled, padded nor truncated
	flat Options // of the table

	mu       sync.Mutex
	known    bool
	whole    *Table // has the keys, or is nil if there are none
	keys     []exactKey
	meanings map[string]string
	epoch    func(epoch, skip int) iter.Seq[batch.Step] // of the last Follow
}

// exactKey is a key of the rows, and the columns that batches have for it.
type exactKey struct {
	name    string
	columns []int
	fills   map[string]fill // by column
}

// fill says that the table fills the nulls of a flat column.
type fill struct {
	column int
	named  bool // or else by "*"
}

// exactRowsOf returns nil if batches have all that rows have.
func exactRowsOf(t *Table, path string, found *discover.Found, opts Options) *exactRows {
	typed := found.Shards != nil || found.Index != nil || found.Format != nil && found.Format.RichTypes
	nested := slices.ContainsFunc(t.columns, func(c Column) bool { return strings.Contains(c.Name, ".") })
	if !typed && !nested || opts.Whole {
		return nil
	}
	return &exactRows{path: path, opts: t.wholeOptions(opts), flat: opts}
}

// wholeOptions returns the options for the whole values of a table that was opened with opts.
func (t *Table) wholeOptions(opts Options) Options {
	opts.Fill, opts.FillText, opts.Pad, opts.MaxLength = nil, nil, nil, 0
	opts.Whole, opts.Nulls, opts.Checksums = true, true, false
	opts.Snapshot = t.snapshot
	opts.Alloc, opts.Unread, opts.Progress, opts.Skipped = nil, nil, nil, nil
	opts.Warn = func(string) {} // the table has given them
	return opts
}

// open finds the keys of a table, once.
func (x *exactRows) open(ctx context.Context, flat *Table) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.known {
		return nil
	}
	all, err := Open(x.path, x.opts)
	if err != nil {
		return err
	}
	defer all.Close()
	x.keys, x.meanings = nil, map[string]string{}
	if all.Len() != flat.Len() { // SkipBad has left out other rows
		x.warnOfLoss(all)
		x.known = true
		return nil
	}
	opts := x.opts
	opts.Columns, opts.Matrices = nil, nil
	for i, c := range all.columns {
		key := exactKey{name: c.Name, columns: columnsOfKey(c.Name, flat.columns, all.columns)}
		if slices.ContainsFunc(key.columns, func(k int) bool { return x.padsOrCuts(flat.columns[k]) }) {
			continue
		}
		key.fills = x.fillsOf(key.columns, flat.columns)
		alone := len(key.columns) == 1 && flat.columns[key.columns[0]].Name == c.Name
		if c.Kind != "value" && (c.Kind != "json" || alone && len(key.fills) == 0) {
			continue
		}
		if alone && flat.columns[key.columns[0]].Kind != "json" {
			own := flat.columns[key.columns[0]]
			t, numbers, err := firstNumberType(ctx, all, i)
			if err != nil {
				return err
			}
			isList := len(own.Shape) > 0 && (numbers || own.Kind == "number" || own.Kind == "bool")
			isBool := numbers && t == value.Bool && own.Kind != "bool"
			if own.Ragged() && own.Type != batch.Uint8 && numbers { // its rows are lists anyway
				continue
			}
			x.meanings[c.Name] = value.Meaning{List: isList, Bool: isBool}.String()
			if numbers {
				continue
			}
		}
		exact := value.Meaning{Exact: true, Key: c.Name}
		nulls, err := nullsOfFields(ctx, all, i)
		if err != nil {
			return err
		}
		for _, k := range key.columns {
			name := flat.columns[k].Name
			exact.Columns = append(exact.Columns, name)
			member := value.ParseMeaning(x.meanings[name])
			member.Member, member.Nulls = true, nulls(name)
			x.meanings[name] = member.String()
		}
		x.meanings[c.Name+value.ExactSuffix] = exact.String()
		x.keys, opts.Columns = append(x.keys, key), append(opts.Columns, c.Name)
	}
	if len(x.keys) > 0 {
		if len(x.opts.Matrices)+len(opts.Types)+len(opts.Categories) > 0 { // they name other columns
			opts = x.opts
		}
		if x.whole, err = Open(x.path, opts); err != nil {
			return err
		}
	}
	x.known = true
	if x.whole == nil || x.epoch == nil {
		return nil
	}
	return x.whole.Follow(x.epoch)
}

// warnOfLoss tells the user that the copy has no exact columns, if the whole table could need some.
func (x *exactRows) warnOfLoss(whole *Table) {
	if !slices.ContainsFunc(whole.columns, func(c Column) bool { return c.Kind == "value" || c.Kind == "json" }) {
		return
	}
	message := redact.Path(x.path) + ": some rows cannot be read into batches, so the copy uses the column types of batches: " +
		"times and decimals become numbers, and objects are flattened; to keep the original types, repair or remove the bad rows"
	if x.flat.Warn == nil {
		slog.Warn(message)
	} else {
		x.flat.Warn(message)
	}
}

// padsOrCuts reports whether the table may change the lengths of a column's lists.
func (x *exactRows) padsOrCuts(c Column) bool {
	_, padded := x.flat.Pad[c.Name]
	_, allPadded := x.flat.Pad["*"]
	isList := c.Ragged() && (c.Kind == "number" || c.Kind == "bool")
	return padded || isList && (allPadded || x.flat.MaxLength > 0)
}

// fillsOf returns those of some columns whose nulls the table fills.
func (x *exactRows) fillsOf(columns []int, about []Column) map[string]fill {
	has := func(name string) bool {
		_, number := x.flat.Fill[name]
		_, text := x.flat.FillText[name]
		return number || text
	}
	fills := map[string]fill{}
	for _, i := range columns {
		if name := about[i].Name; has(name) || has("*") {
			fills[name] = fill{column: i, named: has(name)}
		}
	}
	return fills
}

// nullsOfFields returns a function that gives value.Meaning.Nulls for the flat columns of a whole one,
// as its first rows show.
func nullsOfFields(ctx context.Context, whole *Table, column int) (func(name string) string, error) {
	nulls := map[string]string{}
	isJSON := false
	note := func(name string, v []byte) []byte {
		tag, body, _, _ := value.Next(v) // a malformed value has no tag
		if tag == value.Null && len(body) > 0 {
			tag = value.Tag(body[0]) // what is missing
		}
		switch tag {
		case value.JSON:
			isJSON = isJSON || name == whole.columns[column].Name
			nulls[name] = value.NullsStay
		case value.Null, value.Struct, value.Image, value.Decimal, value.Timestamp, value.Date, value.Time, value.Duration:
			nulls[name] = value.NullsStay
		case value.List, value.Fixed, value.Numbers:
			nulls[name] = value.NullsAreList
		}
		return nil
	}
	for row := range min(whole.Len(), 64) {
		b, err := whole.Read(ctx, batch.Step{Index: row, Samples: []int{row}})
		if err != nil {
			return nil, err
		}
		if whole.columns[column].Kind == "json" {
			isJSON = true
		} else {
			new(value.Buffer).ReplaceFields(b.Layout.At(b.Slab, column).Data, whole.columns[column].Name, note)
		}
		b.Release()
	}
	return func(name string) string {
		if isJSON { // its nulls have no types
			return value.NullsStay
		}
		return nulls[name]
	}, nil
}

// columnsOfKey returns the flat columns that stand for a whole one.
func columnsOfKey(key string, flat, whole []Column) (columns []int) {
	for i, c := range flat {
		within := strings.HasPrefix(c.Name, key+".") && !slices.ContainsFunc(whole, func(w Column) bool { return w.Name == c.Name })
		if c.Name == key || within {
			columns = append(columns, i)
		}
	}
	return columns
}

// firstNumberType reports whether the first rows of a whole column show that it has plain numbers,
// and not times or decimals. It returns their type.
func firstNumberType(ctx context.Context, whole *Table, column int) (t batch.Type, numbers bool, err error) {
	for row := range min(whole.Len(), 64) {
		b, err := whole.Read(ctx, batch.Step{Index: row, Samples: []int{row}})
		if err != nil {
			return 0, false, err
		}
		t, found, only := value.NumberType(b.Layout.At(b.Slab, column).Data)
		b.Release()
		if found || !only {
			return t, found, nil
		}
	}
	return 0, false, nil
}

// follow is Table.Follow.
func (x *exactRows) follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.epoch = epoch
	if x.whole == nil {
		return nil
	}
	return x.whole.Follow(epoch)
}

func (x *exactRows) close() error {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.whole == nil {
		return nil
	}
	return x.whole.Close()
}

// copy is Writer.Copy for a table whose rows have more than its batches.
func (x *exactRows) copy(ctx context.Context, w *mapped.Writer, from *Table, step batch.Step) error {
	if err := x.open(ctx, from); err != nil {
		return err
	}
	return w.CopyWith(ctx, from.rows, step, from.meaningsOfCopy, func(flat []batch.Column) (exact []batch.Column, err error) {
		if x.whole == nil {
			return nil, nil
		}
		b, err := x.whole.Read(ctx, step)
		if err != nil {
			return nil, err
		}
		defer b.Release()
		for _, key := range x.keys {
			i := slices.IndexFunc(x.whole.columns, func(c Column) bool { return c.Name == key.name })
			c, err := key.column(b.Layout.At(b.Slab, i), flat, from.columns)
			if err != nil {
				return nil, fmt.Errorf("shards: column %q: %w", key.name, err)
			}
			exact = append(exact, c)
		}
		return exact, nil
	})
}

// column returns the exact column for the whole values of some rows.
func (k exactKey) column(whole batch.Column, flat []batch.Column, about []Column) (c batch.Column, err error) {
	c = batch.Column{Field: batch.Field{Name: k.name + value.ExactSuffix, Type: batch.Uint8, Shape: []int{-1}}, Rows: whole.Rows, Offsets: []int32{0}}
	for row := range whole.Rows {
		if v := k.filled(whole.Row(row).Data, flat, about, row); !k.flatSuffices(v, flat, about, row) {
			known := value.References{}
			for _, i := range k.columns {
				if kind := about[i].Kind; kind != "number" && kind != "bool" {
					var own value.Buffer
					own.Row(flat[i], kind, row, nil)
					known.Add(flat[i].Name, own)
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

// filled returns a whole value whose nulls are filled as Python's rows fill them.
func (k exactKey) filled(v []byte, flat []batch.Column, about []Column, row int) []byte {
	if len(k.fills) == 0 {
		return v
	}
	var filled value.Buffer
	filled.ReplaceFields(v, k.name, func(name string, v []byte) []byte {
		var own value.Buffer
		null, typed := value.IsNull(v)
		f, ok := k.fills[name]
		switch {
		case !ok || !null || !typed && !f.named:
		case typed && batch.Type(v[len(v)-1]) == value.Bool: // its column may have become float64
			own.Bool(slices.ContainsFunc(flat[f.column].Row(row).Data, func(b byte) bool { return b != 0 }))
		case about[f.column].Kind == "json" && len(flat[f.column].Row(row).Data) == 0:
			own.Add(value.List, nil)
		default:
			own.Row(flat[f.column], about[f.column].Kind, row, nil)
		}
		return own
	})
	return filled
}

// flatSuffices reports whether rows have a value without the exact column.
func (k exactKey) flatSuffices(v []byte, flat []batch.Column, about []Column, row int) bool {
	if null, _ := value.IsNull(v); null {
		_, isFilled := k.fills[k.name]
		return !isFilled
	}
	if len(k.columns) != 1 || about[k.columns[0]].Name != k.name {
		return false
	}
	switch i := k.columns[0]; about[i].Kind {
	case "number":
		t, found, only := value.NumberType(v)
		return only && (!found || t == flat[i].Type)
	case "json":
		text, err := value.AppendTagged(nil, v, nil)
		return err == nil && bytes.Equal(text, flat[i].Row(row).Data) && !bytes.Contains(text, []byte(`{"$$`))
	}
	return false
}
