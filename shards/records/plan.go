package records

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	arrowfile "github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/shards"
)

// maxCachedPlans is the maximum number of conversion plans that ToBatch caches.
const maxCachedPlans = 16

var cachedPlans planCache

// planCache is an LRU cache of plans for converting Arrow records to batches.
type planCache struct {
	mu      sync.Mutex
	entries []*planEntry // ordered from least to most recently used
}

// planEntry caches the conversion plan for one Arrow schema and one set of options.
type planEntry struct {
	schema    *arrow.Schema
	options   string // the shards.Options, formatted for comparison
	flattener func() (*arrowfile.Flattener, error)
	plan      atomic.Pointer[plan] // nil until buildPlan succeeds
}

// getOrCreate returns the cache entry for schema s and opts, creating it if necessary.
func (c *planCache) getOrCreate(s *arrow.Schema, opts shards.Options) *planEntry {
	opts.Alloc, opts.Context, opts.Warn = nil, nil, nil // these options do not affect the values
	options := fmt.Sprintf("%#v", opts)
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, e := range slices.Backward(c.entries) {
		if e.options == options && sameSchema(e.schema, s) {
			c.entries = append(slices.Delete(c.entries, i, i+1), e)
			return e
		}
	}
	if len(c.entries) == maxCachedPlans {
		c.entries = slices.Delete(c.entries, 0, 1)
	}
	flattener := sync.OnceValues(func() (*arrowfile.Flattener, error) { return arrowfile.NewFlattener(s) })
	e := &planEntry{schema: s, options: options, flattener: flattener}
	c.entries = append(c.entries, e)
	return e
}

// sameSchema reports whether a and b have equal fields and metadata. The metadata matters because it identifies image
// columns and class names.
func sameSchema(a, b *arrow.Schema) bool {
	return a == b || a.Equal(b) && a.Metadata().Equal(b.Metadata())
}

// buildPlan derives a conversion plan from record and from b, the batch that readAsTable produced for it, and stores
// the plan in e. It stores nothing if the plan cannot convert record, because the column types of b may then be
// specific to that record's values.
func (e *planEntry) buildPlan(record arrow.Record, b *batch.Batch, opts shards.Options) {
	flattener, err := e.flattener()
	if err != nil {
		return
	}
	p := &plan{flattener: flattener, fields: b.Layout.Fields(), kinds: b.Kinds, traits: b.Traits, reportsNulls: opts.Nulls}
	fixed := flattener.FixedColumns()
	for _, f := range p.fields {
		names := b.Traits.Members[f.Name]
		p.memberCounts = append(p.memberCounts, len(names))
		if names == nil {
			names = []string{f.Name}
		}
		for _, name := range names {
			i, ok := fixed[name]
			if !ok {
				return
			}
			p.sources = append(p.sources, i)
		}
	}
	selection := schema.Selection{Fill: opts.Fill, FillText: opts.FillText}
	changesLists := opts.MaxLength > 0 || len(opts.Pad)+len(opts.Lists)+len(opts.Optional) > 0
	ok := flattener.Read(record, p.sources, func(_ int, c *format.Column) bool {
		if c.Kind == "" { // Arrow's null type
			return false
		}
		fill, err := selection.NullFill(schema.Column{Field: c.Field, Kind: string(c.Kind)})
		if fill.Value == nil && fill.TypeErr == nil && opts.Nulls {
			fill.Value = make([]byte, c.Type.Size())
		}
		if fill.Text != "" {
			fill.Value = nil
		}
		p.fills = append(p.fills, fill.Value)
		_, isPadded := opts.Pad[c.Name]
		isList := len(c.Shape) > 0 && (c.Kind == "number" || c.Kind == "bool")
		return err == nil && !isPadded && !(isList && changesLists)
	})
	if ok {
		_, ok = p.read(record)
	}
	if ok {
		e.plan.Store(p)
	}
}

// plan is the fast path of ToBatch: it copies the columns of an Arrow record directly into a batch. For the records
// that it supports, it produces the same batch as readAsTable.
type plan struct {
	flattener    *arrowfile.Flattener
	fields       []batch.Field
	kinds        map[string]string
	traits       traits.Traits
	reportsNulls bool     // Options.Nulls
	memberCounts []int    // for each field, the number of source columns if it is a matrix, and otherwise 0
	sources      []int    // the flattener's index of each source column, in field order
	fills        [][]byte // the fill value for each source column, or nil if the plan cannot fill its nulls
}

// sourceColumn is a column read from an Arrow record, together with its null mask.
type sourceColumn struct {
	batch.Column
	null []bool // whether each row is null; nil if there are no nulls
}

// read extracts the columns that p needs from record, and fills their nulls. It returns false if p cannot convert the
// record, in which case the caller must fall back to readAsTable.
func (p *plan) read(record arrow.Record) ([]sourceColumn, bool) {
	columns, rows := make([]sourceColumn, len(p.sources)), int(record.NumRows())
	ok := rows > 0 && p.flattener.Read(record, p.sources, func(k int, c *format.Column) bool {
		hasNulls := slices.Contains(c.Null, true)
		if c.NullValues != nil || hasNulls && p.fills[k] == nil {
			return false
		}
		columns[k].Column = c.Column
		if !hasExpectedSize(&c.Column, rows) {
			return false
		}
		if hasNulls {
			columns[k].null = c.Null
			columns[k].Data = fillNulls(&c.Column, c.Null, p.fills[k])
		}
		return true
	})
	if !ok {
		return nil, false
	}
	rest := columns
	for i, n := range p.memberCounts {
		if n == 0 && !rest[0].Equal(p.fields[i]) || slices.ContainsFunc(rest[:n], cannotInterleave) {
			return nil, false
		}
		rest = rest[max(n, 1):]
	}
	return columns, true
}

// cannotInterleave reports whether c cannot be copied directly into a matrix, because it is not a scalar column with
// a native Go numeric type.
func cannotInterleave(c sourceColumn) bool {
	hasGoType := c.Type != 0 && c.Type != batch.Float16
	return !hasGoType || len(c.Shape) > 0
}

// hasExpectedSize reports whether c has the given number of rows, with data and offsets of exactly the matching size.
func hasExpectedSize(c *batch.Column, rows int) bool {
	if c.Rows != rows {
		return false
	}
	if !c.Ragged() {
		return len(c.Data) == rows*c.RowBytes()
	}
	return len(c.Offsets) == rows+1 && len(c.Data) == int(c.Offsets[rows])*c.Item().RowBytes()
}

// fillNulls returns the data of c with value written to each row that null marks. Those rows must be zero or empty.
// Ragged columns are returned unchanged, and c is never modified.
func fillNulls(c *batch.Column, null []bool, value []byte) []byte {
	if c.Ragged() || !slices.ContainsFunc(value, func(b byte) bool { return b != 0 }) {
		return c.Data
	}
	data, size := slices.Clone(c.Data), c.RowBytes()
	for row, isNull := range null {
		for at := 0; isNull && at < size; at += len(value) {
			copy(data[row*size+at:], value)
		}
	}
	return data
}

// assemble allocates a batch and copies into it the columns returned by p.read.
func (p *plan) assemble(columns []sourceColumn, alloc batch.Allocator) (*batch.Batch, error) {
	rows := columns[0].Rows
	var items []int
	for i := range columns {
		if columns[i].Ragged() {
			items = append(items, int(columns[i].Offsets[rows]))
		}
	}
	layout, err := batch.NewLayout(p.fields, rows, items...)
	if err != nil {
		return nil, err
	}
	b, err := batch.New(firstRows(rows), layout, alloc)
	if err != nil {
		return nil, err
	}
	b.Kinds, b.Traits = p.kinds, p.traits
	for i, n := range p.memberCounts {
		to, from := layout.At(b.Slab, i), columns[:max(n, 1)]
		if n > 0 {
			interleave(to, from)
		} else {
			copy(to.Data, from[0].Data)
			copy(to.Offsets, from[0].Offsets)
		}
		if p.reportsNulls {
			setNulls(b, to.Name, from)
		}
		columns = columns[len(from):]
	}
	return b, nil
}

// interleave copies members[k] into column k of matrix, for each k. The matrix must be float32 unless all members
// have the same type as the matrix.
func interleave(matrix batch.Column, members []sourceColumn) {
	size, stride := matrix.Type.Size(), matrix.RowBytes()
	var floats []float32
	for k := range members {
		data := members[k].Data
		if members[k].Type != matrix.Type {
			floats = batch.Append(floats[:0], members[k].Column)
			data = arrow.Float32Traits.CastToBytes(floats)
		}
		for row := range matrix.Rows {
			if to := matrix.Data[row*stride+k*size:]; size == 4 {
				*(*[4]byte)(to) = [4]byte(data[4*row:])
			} else {
				copy(to[:size], data[row*size:])
			}
		}
	}
}

// setNulls records in b.Nulls which values of the named column are null. sources holds the column's single source or,
// for a matrix, one source per matrix column.
func setNulls(b *batch.Batch, name string, sources []sourceColumn) {
	var nulls []batch.Null
	for k := range sources {
		for row, isNull := range sources[k].null {
			if !isNull {
				continue
			}
			if nulls == nil {
				nulls = make([]batch.Null, len(b.Samples))
			}
			if len(sources) == 1 {
				nulls[row].Row = true
				continue
			}
			if nulls[row].Values == nil {
				nulls[row].Values = make([]bool, len(sources))
			}
			nulls[row].Values[k] = true
		}
	}
	if nulls == nil {
		return
	}
	if b.Nulls == nil {
		b.Nulls = map[string][]batch.Null{}
	}
	b.Nulls[name] = nulls
}
