package typed

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	arrowfile "github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// Config describes a table.
type Config struct {
	Keys []coltype.Field
	// RowsPerShard is 0 if the table has one shard.
	RowsPerShard int
	// Format is the file format of the input, or "" if it is unknown. The shards store it, so that batch.Scan reads
	// them as it would read the input.
	Format traits.Format
}

// Writer writes a table to a directory, as a shards.Writer does.
type Writer struct {
	dir     string
	config  Config
	shards  *mapped.Writer
	columns []outputColumn
}

// outputColumn holds the buffers for writing one column of a shard.
type outputColumn struct {
	*builder
	exact *exactEncoder // non-nil if this column preserves the exact values of the previous column
	// If isEncoded is true, rows are passed to mapped.Writer as encoded values, buffered in values and offsets.
	isEncoded bool
	values    value.Buffer
	offsets   []int32
}

// Create returns a Writer for a new table. The caller must call Close or Abort.
func Create(dir string, cfg Config) (*Writer, error) {
	fields := slices.Clone(withExactColumns(cfg.Keys))
	for i := range fields {
		meaning := &fields[i].Meaning
		meaning.Encodings = meaning.Encodings.WithFormat(cfg.Format).WithHash(fields[i].Hash)
	}
	schema, classFile, err := arrowSchema(fields)
	if err != nil {
		return nil, err
	}
	w := &Writer{dir: dir, config: cfg, columns: make([]outputColumn, len(fields))}
	shards := mapped.WriterConfig{RowsPerShard: cfg.RowsPerShard, Kinds: map[string]string{}, Meanings: map[string]string{}}
	shards.Typed = &ipcfile.Typed{Schema: schema, ClassFile: classFile, Data: w.buildArray}
	if cfg.RowsPerShard == 0 {
		shards.RowsPerShard = math.MaxInt
	}
	for i, f := range fields {
		c := &w.columns[i]
		c.builder = newBuilder(f, schema.Field(i).Type)
		c.isEncoded = f.Meaning.Typed || f.Named
		shards.Meanings[f.Name] = f.Meaning.String()
		if f.Kind == coltype.List && !c.isEncoded {
			shards.Kinds[f.Name] = string(ipcfile.Number) // makes mapped.Writer record the list lengths
		}
		if f.Index {
			shards.Index = append(shards.Index, f.Name)
		}
		if f.Meaning.Exact {
			c.exact = &exactEncoder{roundTrip: newBuilder(fields[i-1], schema.Field(i-1).Type)}
			if c.exact.read, err = arrowfile.NewValueEncoder(schema, i-1); err != nil {
				return nil, err
			}
		}
	}
	if w.shards, err = mapped.Create(dir, shards); err != nil {
		return nil, err
	}
	return w, nil
}

// Widen returns a Writer for the same table with the given keys. If the keys have changed, it copies the rows written
// so far to a new Writer and aborts w. If it returns an error, w is unchanged.
func (w *Writer) Widen(ctx context.Context, keys []coltype.Field) (*Writer, error) {
	if coltype.Equal(keys, w.config.Keys) {
		return w, nil
	}
	rows, err := w.shards.Unfinished()
	if err != nil {
		return w, err
	}
	config := w.config
	config.Keys = keys
	wider, err := Create(w.dir, config)
	if err != nil {
		return w, err
	}
	err = w.shards.ForEachShard(func(file string, rows int) error { return wider.copyShard(ctx, file, rows) })
	if err == nil {
		err = wider.copyUnfinished(ctx, rows)
	}
	if err != nil {
		return w, errors.Join(err, wider.Abort())
	}
	return wider, w.Suspend()
}

// Write appends the rows from first to end-1. The Writer's keys must be compatible with the types of these rows.
// A key that is missing from the rows is written as null.
func (w *Writer) Write(rows Rows, first, end int) (err error) {
	columns, null := make([]batch.Column, len(w.columns)), make([]ipcfile.Null, len(w.columns))
	var from *Column
	next := 0 // the keys of the rows are usually in order
	for i := range w.columns {
		to := &w.columns[i]
		if to.exact == nil {
			from = rows.findColumn(to.field.Name, next)
			next++
		}
		if columns[i], null[i].Rows, err = to.convert(from, first, end); err != nil {
			return fmt.Errorf("shards: column %q: %w", from.Name, err)
		}
	}
	return w.shards.Write(columns, null)
}

// findColumn returns the named column, or an all-null column if it does not exist. hint is the index to check first.
func (r Rows) findColumn(name string, hint int) *Column {
	if hint < len(r.Columns) && r.Columns[hint].Name == name {
		return &r.Columns[hint]
	}
	if i := slices.IndexFunc(r.Columns, func(c Column) bool { return c.Name == name }); i >= 0 {
		return &r.Columns[i]
	}
	return &Column{Name: name, Pieces: []Piece{{}}}
}

// convert returns rows [first, end) of c and their null mask, in the form that mapped.Writer expects. The results are
// valid until the next call.
func (o *outputColumn) convert(c *Column, first, end int) (_ batch.Column, null []bool, err error) {
	switch {
	case o.exact != nil:
		o.reset()
		err = o.exact.encodeRows(o.builder, c, first, end)
		return o.batchColumn(), nil, err
	case o.isEncoded:
		return o.encodeRows(c, first, end)
	}
	flat := o.field.Flat()
	if p := &c.Pieces[0]; c.Cells == nil && p.matchesLayout(o.field, flat) {
		if p.Null != nil {
			null = p.Null[first:end]
		}
		return o.sliceRows(p.Column, flat, first, end), null, nil
	}
	err = o.setRows(c, first, end)
	if slices.Contains(o.null, true) {
		null = o.null
	}
	return o.batchColumn(), null, err
}

// matchesLayout reports whether p can be written to field f without conversion, because it already has the element
// type and shape of flat, the batch representation of f.
func (p *Piece) matchesLayout(f coltype.Field, flat batch.Field) bool {
	needsConversion := p.Kind == "" || p.Kind == "value" || f.Kind == coltype.Tagged
	if needsConversion || p.NullValues != nil {
		return false
	}
	return p.Type == flat.Type && slices.Equal(p.Shape, flat.Shape)
}

// sliceRows returns rows [first, end) of c as a column described by f. The result shares its data with c.
func (o *outputColumn) sliceRows(c batch.Column, f batch.Field, first, end int) batch.Column {
	result := batch.Column{Field: f, Rows: end - first}
	if !c.Ragged() {
		result.Data = c.Data[first*c.RowBytes() : end*c.RowBytes()]
		return result
	}
	o.offsets = o.offsets[:0]
	for _, offset := range c.Offsets[first : end+1] {
		o.offsets = append(o.offsets, offset-c.Offsets[first])
	}
	size := c.Item().RowBytes()
	result.Offsets = o.offsets
	result.Data = c.Data[int(c.Offsets[first])*size : int(c.Offsets[end])*size]
	return result
}

// encodeRows returns rows [first, end) of c as a byte column with one encoded value per row. The null mask is always
// nil, because nulls are encoded in the values.
func (o *outputColumn) encodeRows(c *Column, first, end int) (batch.Column, []bool, error) {
	o.values = o.values[:0]
	o.offsets = append(o.offsets[:0], 0)
	scratch, err := c.newScratch()
	if err != nil {
		return batch.Column{}, nil, err
	}
	for row := first; row < end; row++ {
		if o.values, err = memory.Append(o.values, c.Value(row, &scratch)...); err != nil {
			return batch.Column{}, nil, err
		}
		o.offsets = append(o.offsets, int32(len(o.values)))
	}
	if len(o.values) > math.MaxInt32 {
		return batch.Column{}, nil, fmt.Errorf("the total size of %d rows exceeds the 2 GiB limit; store less data in each row", end-first)
	}
	field := batch.Field{Name: o.field.Name, Type: batch.Uint8, Shape: []int{-1}}
	return batch.Column{Field: field, Rows: end - first, Data: o.values, Offsets: o.offsets}, nil, nil
}

// setRows replaces the builder's contents with rows [first, end) of c.
func (b *builder) setRows(c *Column, first, end int) error {
	b.reset()
	scratch, err := c.newScratch()
	if err != nil {
		return err
	}
	for row := first; row < end; row++ {
		if err := b.add(c.Value(row, &scratch)); err != nil {
			return err
		}
	}
	return nil
}

// buildArray converts the encoded values in rows to an Arrow array for the given column. It returns nil if the column
// does not use encoded values. It is the callback for ipcfile.Typed.Data.
func (w *Writer) buildArray(column int, rows batch.Column) (arrow.ArrayData, error) {
	o := &w.columns[column]
	if !o.isEncoded {
		return nil, nil
	}
	if err := o.setRows(&Column{Pieces: []Piece{{Column: rows, Kind: "value"}}}, 0, rows.Rows); err != nil {
		return nil, fmt.Errorf("shards: column %q: %w", o.field.Name, err)
	}
	return o.arrayData(), nil
}

// Close completes the table, as shards.Writer.Close does.
func (w *Writer) Close() error { return w.shards.Close() }

// Abort removes all files of the Writer. After Close it does nothing.
func (w *Writer) Abort() error { return w.shards.Abort() }

// recordedFormat returns the source file format (Config.Format) recorded in a shard's column metadata, or "" if there
// is none. It checks each column in keys, because the shard may not contain all of them.
func recordedFormat(ctx context.Context, shard string, keys []coltype.Field) (traits.Format, error) {
	file, err := ipcfile.Open(ctx, shard, nil)
	if err != nil {
		return "", err
	}
	defer file.Close()
	for _, key := range keys {
		if format := file.Encodings(key.Name).Format(); format != "" {
			return format, nil
		}
	}
	return "", nil
}

// Rewrite copies a table created by a Writer to a new table, whose keys may have wider types.
func Rewrite(ctx context.Context, from, to string, cfg Config) error {
	index, err := manifest.Read(from)
	if err != nil {
		return err
	}
	if len(index.Shards) > 0 {
		if cfg.Format, err = recordedFormat(ctx, slashpath.Join(from, index.Shards[0].Name), cfg.Keys); err != nil {
			return err
		}
	}
	w, err := Create(to, cfg)
	if err != nil {
		return err
	}
	defer w.Abort()                               // does nothing after Close
	if err := w.Write(Rows{}, 0, 0); err != nil { // even a table without rows has columns
		return err
	}
	for _, shard := range index.Shards {
		if err := w.copyShard(ctx, slashpath.Join(from, shard.Name), shard.Rows); err != nil {
			return err
		}
	}
	return w.Close()
}
