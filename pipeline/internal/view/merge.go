package view

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
	"github.com/shardfeed/shardfeed/shards"
)

// This file builds unpacked batches: it copies the rows that were read from several tables into one batch, and
// pads them. For packed batches, see packedbatch.go.

// ignoredLabel is the label that the loss leaves out.
const ignoredLabel = -100

// describeRows sets the columns of batches that merge makes.
func (r *Reader) describeRows() error {
	if err := r.matchRows(); err != nil {
		return err
	}
	// Each table must be bucketed by the same column (t.tokenColumn) as the first table (r.Tokens). Without buckets,
	// both are "".
	for _, t := range r.tables {
		// If the user supplies the lengths, the marker givenLengths takes the place of the column name.
		if (t.tokenColumn == givenLengths) != (r.Tokens == givenLengths) {
			return fmt.Errorf("pipeline: source %d (%s) and source 0 are bucketed differently: "+
				"one by explicit lengths and the other by token count; use the same method for both", t.number, t.name)
		}
		if t.tokenColumn != r.Tokens {
			return fmt.Errorf("pipeline: source %d (%s) is bucketed by column %q, "+
				"but source 0 is bucketed by column %q; use the same column for all sources",
				t.number, t.name, t.tokenColumn, r.Tokens)
		}
	}
	for i, c := range r.Columns { // treat padded lists as ragged, even if user code gave them a fixed shape
		isPadded := func(t *table) bool { _, ok := t.opts.Pad[c.Name]; return ok }
		if isList(c) && slices.ContainsFunc(r.tables, isPadded) {
			r.Columns[i].Shape = append([]int{-1}, c.Shape[1:]...)
		}
	}
	if r.set.buckets && !r.whole { // with Options.Whole, rows are read individually and not padded
		defaultPads, err := r.describeBuckets()
		if err != nil {
			return err
		}
		return r.setPads(defaultPads, isRagged)
	}
	noDefaultPads := map[string]float64{}
	return r.setPads(noDefaultPads, isRagged)
}

// describeBuckets adapts the columns to what Hugging Face transformers models expect: int64 tokens and an
// attention mask. It returns the default padding value of each ragged column.
func (r *Reader) describeBuckets() (map[string]float64, error) {
	// The attention mask follows the lengths of the bucketed column. If the user supplies the lengths, it follows
	// input_ids instead. If there is no such list either, no mask is added.
	tokenColumn := r.Tokens
	if i := columnIndex(r.Columns, inputIDs); tokenColumn == givenLengths && i >= 0 && isList(r.Columns[i]) {
		tokenColumn = inputIDs
	}
	if tokenColumn != givenLengths && columnIndex(r.Columns, attentionMask) < 0 {
		r.Columns = append(r.Columns, shards.Column{Field: batch.Field{Name: attentionMask, Type: batch.Int64, Shape: []int{-1}}, Kind: "number"})
		// The new mask reads from the token column. copyRows then writes a 1 in place of each token.
		for _, t := range r.tables {
			t.columns = append(t.columns, columnIndex(t.offeredColumns(), tokenColumn))
		}
		r.addsMask = true
	}
	pad := map[string]float64{}
	for i, c := range r.Columns {
		if hasTokens(c) && slices.Contains([]string{inputIDs, "tokens", labels, attentionMask}, c.Name) {
			r.Columns[i].Type = batch.Int64
		}
		if isRagged(c) {
			pad[c.Name] = 0
			if c.Name == labels && hasTokens(c) {
				pad[labels] = ignoredLabel
			}
		}
	}
	return pad, r.checkMasked(tokenColumn)
}

// merge copies the rows that g has read from several tables into one batch, and pads them.
func (r *Reader) merge(step batch.Step, g *gather) (*batch.Batch, error) {
	if err := g.adapt(r.whole); err != nil {
		return nil, err
	}
	fields := make([]batch.Field, len(r.Columns))
	from := make([][]cells, len(r.Columns)) // the source data, by column and table
	var items []int                         // the total number of items in each column that stays ragged
	for i, c := range r.Columns {
		fields[i], from[i] = c.Field, g.column(i)
		if r.whole {
			fields[i] = encodedField(c.Name)
		}
		if !fields[i].Ragged() {
			continue
		}
		// Convert the data of tables that store this column as untyped empty lists, or as lists instead of tensors.
		if err := r.retypeEmpty(g, i, from[i]); err != nil {
			return nil, err
		}
		r.retypeFixedLists(g, i, from[i])
		total, longest := r.countItems(from[i], g.refs)
		if staysRagged := r.pads[i] == nil; staysRagged {
			items = append(items, total)
		} else {
			fields[i].Shape = append([]int{padding.Length(longest, r.padMultiple())}, c.Shape[1:]...)
		}
	}
	b, err := newBatch(step, fields, items, r.alloc)
	if err != nil {
		return nil, err
	}
	for i := range fields {
		isMask := r.addsMask && i == len(fields)-1
		copyRows(cellsOf(b.Layout.At(b.Slab, i)), from[i], g.refs, r.pads[i], isMask)
	}
	r.copyNulls(b, g)
	return b, nil
}

// countItems returns the total number of items in the referenced rows of a ragged column, and the length to pad
// them to. from contains the column's data for each table.
func (r *Reader) countItems(from []cells, refs []rowRef) (total, longest int) {
	// Pad to a length of at least 1, even if all rows are empty. Custom data that is "alone" (not mixed, packed or
	// bucketed) has no such minimum, so that it behaves like a single table of files.
	if !r.tables[0].alone {
		longest = 1
	}
	for _, ref := range refs {
		_, n := from[ref.table].row(ref.row)
		total += n
		longest = max(longest, n)
	}
	return total, longest
}

// copyNulls marks the nulls of the gathered rows in b.
func (r *Reader) copyNulls(b *batch.Batch, g *gather) {
	for k, ref := range g.refs {
		for column, nulls := range g.batches[ref.table].Nulls {
			t := r.tables[ref.table]
			// A nested column that was rebuilt from flat ones (nested.go) stores nulls inside its values. So skip the
			// flat columns, which are missing from the converted columns (t.adapted), and the rebuilt one (t.nested).
			if t.adapted != nil && (columnIndex(t.adapted, column) < 0 || t.nested[column] != nil) {
				continue
			}
			b.SetNull(column, k, nulls[ref.row])
		}
	}
}

// copyRows copies the referenced rows into a column, and pads them. If mask is true, it writes a 1 in place of
// each item.
func copyRows(to cells, from []cells, refs []rowRef, pad []byte, mask bool) {
	if to.Offsets != nil {
		to.Offsets[0] = 0
	}
	for k, ref := range refs {
		values, n := from[ref.table].row(ref.row)
		if to.Offsets != nil {
			to.Offsets[k+1] = to.Offsets[k] + int32(n)
		}
		row, _ := to.row(k)
		if mask {
			repeat(row[:n*to.itemBytes], int64One)
		} else {
			copyAs(row[:n*to.itemBytes], to.Type, values, from[ref.table].Type)
		}
		repeat(row[n*to.itemBytes:], pad)
	}
}

// int64One contains the bytes of int64(1).
var int64One = batch.Values("", []int64{1}).Data

// encodedField returns the field of a column whose cells are encoded as bytes, as with shards.Options.Whole.
func encodedField(name string) batch.Field {
	return batch.Field{Name: name, Type: batch.Uint8, Shape: []int{-1}}
}

// newBatch allocates the batch of a step. items lists the total number of items in each ragged field.
func newBatch(step batch.Step, fields []batch.Field, items []int, alloc batch.Allocator) (*batch.Batch, error) {
	layout, err := batch.NewLayout(fields, len(step.Samples), items...)
	if err != nil {
		return nil, err
	}
	return batch.New(step, layout, alloc)
}

// repeat fills memory with copies of a value.
func repeat(to, value []byte) {
	for n := copy(to, value); n < len(to); n *= 2 {
		copy(to[n:], to[:n])
	}
}
