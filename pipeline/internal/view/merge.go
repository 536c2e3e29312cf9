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
	pad := map[string]float64{}
	for _, t := range r.tables {
		if (t.tokens == givenLengths) != (r.Tokens == givenLengths) {
			return fmt.Errorf("pipeline: source %d (%s) and source 0 are bucketed differently: "+
				"one by explicit lengths and the other by token count; use the same method for both", t.number, t.name)
		}
		if t.tokens != r.Tokens {
			return fmt.Errorf("pipeline: source %d (%s) is bucketed by column %q, "+
				"but source 0 is bucketed by column %q; use the same column for all sources",
				t.number, t.name, t.tokens, r.Tokens)
		}
	}
	for i, c := range r.Columns { // treat padded lists as ragged, even if user code gave them a fixed shape
		isPadded := func(t *table) bool { _, ok := t.opts.Pad[c.Name]; return ok }
		if isList(c) && slices.ContainsFunc(r.tables, isPadded) {
			r.Columns[i].Shape = append([]int{-1}, c.Shape[1:]...)
		}
	}
	if r.set.buckets && !r.whole {
		if err := r.describeBuckets(pad); err != nil {
			return err
		}
	}
	return r.setPads(pad, isRagged)
}

// describeBuckets adapts the columns to what Hugging Face transformers models expect: int64 tokens and an
// attention mask. It adds a default padding value for each ragged column to pad.
func (r *Reader) describeBuckets(pad map[string]float64) error {
	masked := r.Tokens // the column whose lengths determine the attention mask
	if i := columnIndex(r.Columns, inputIDs); masked == givenLengths && i >= 0 && isList(r.Columns[i]) {
		masked = inputIDs
	}
	if masked != givenLengths && columnIndex(r.Columns, attentionMask) < 0 {
		r.Columns = append(r.Columns, shards.Column{Field: batch.Field{Name: attentionMask, Type: batch.Int64, Shape: []int{-1}}, Kind: "number"})
		for _, t := range r.tables {
			t.columns = append(t.columns, columnIndex(t.offered(), masked))
		}
		r.addsMask = true
	}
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
	return r.checkMasked(masked)
}

// merge copies the rows of several tables into one batch, and pads them.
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
		if err := r.retypeEmpty(g, i, from[i]); err != nil {
			return nil, err
		}
		r.retypeFixedLists(g, i, from[i])
		sum, longest := 0, 1
		if r.tables[0].alone { // match tables of files, which pad to length 0 if all rows are empty
			longest = 0
		}
		for _, p := range g.refs {
			_, n := from[i][p.table].row(p.row)
			sum, longest = sum+n, max(longest, n)
		}
		if r.pads[i] == nil {
			items = append(items, sum)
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
	for k, p := range g.refs {
		for column, nulls := range g.batches[p.table].Nulls {
			t := r.tables[p.table]
			wasNested := t.adapted != nil && (columnIndex(t.adapted, column) < 0 || t.nested[column] != nil)
			if !wasNested { // a nested value contains its own nulls
				b.SetNull(column, k, nulls[p.row])
			}
		}
	}
	return b, nil
}

// copyRows copies the referenced rows into a column, and pads them. If mask is true, it writes a 1 in place of
// each item.
func copyRows(to cells, from []cells, refs []rowRef, pad []byte, mask bool) {
	if to.Offsets != nil {
		to.Offsets[0] = 0
	}
	for k, p := range refs {
		values, n := from[p.table].row(p.row)
		if to.Offsets != nil {
			to.Offsets[k+1] = to.Offsets[k] + int32(n)
		}
		row, _ := to.row(k)
		if mask {
			repeat(row[:n*to.item], int64One)
		} else {
			copyAs(row[:n*to.item], to.Type, values, from[p.table].Type)
		}
		repeat(row[n*to.item:], pad)
	}
}

var int64One = batch.Values("", []int64{1}).Data

// encodedField returns the field of a column whose cells are encoded as bytes, as with shards.Options.Whole.
func encodedField(name string) batch.Field {
	return batch.Field{Name: name, Type: batch.Uint8, Shape: []int{-1}}
}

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
