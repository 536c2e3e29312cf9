package view

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file builds unpacked batches: it copies the rows that were read from several tables into one batch, and
// pads them. For packed batches, see pack_batch.go.
//
// A rowGatherer holds the rows that were read for one step, and each of its rowRefs locates one row by table and index.
// A listColumn is one table's data for one column. Each row of a column is a list of items, such as tokens. In a ragged
// column, those lists vary in length.

// merge copies the rows that g has read into one batch, in the order in which they were requested.
func (r *Reader) merge(step batch.Step, g *rowGatherer) (*batch.Batch, error) {
	// Convert the rows of each table to the columns that all tables have in common.
	if err := g.adaptBatches(r.encodesValues); err != nil {
		return nil, err
	}
	inputs := make([][]listColumn, len(r.Columns)) // the data that was read, by column and table
	for i := range r.Columns {
		var err error
		if inputs[i], err = r.gatheredColumn(g, i); err != nil {
			return nil, err
		}
	}
	layout, err := r.mergedLayout(inputs, g.refs)
	if err != nil {
		return nil, err
	}
	if g.hasFinalRows(layout) {
		return g.moveOnlyBatch(step, layout, r.alloc.Allocator)
	}
	b, err := batch.New(step, layout, r.alloc)
	if err != nil {
		return nil, err
	}
	for i := range r.Columns {
		isAddedMask := r.addsMask && i == len(r.Columns)-1 // a generated attention mask is the last column
		copyRows(newListColumn(b.Layout.At(b.Slab, i)), inputs[i], g.refs, r.padValues[i], isAddedMask)
	}
	r.copyNulls(b, g)
	return b, nil
}

// hasFinalRows reports whether g has read only a batch of custom data, whose slab already contains what merge would
// write into a batch with the given layout.
func (g *rowGatherer) hasFinalRows(layout batch.Layout) bool {
	if len(g.tables) > 1 || !g.tables[0].isCustom() {
		return false
	}
	b := g.batches[0]
	if b == nil || b.Nulls != nil {
		return false
	}
	if b.Layout.Rows() != layout.Rows() || !slices.EqualFunc(b.Layout.Fields(), layout.Fields(), batch.Field.Equal) {
		return false
	}
	for _, f := range layout.Fields() {
		if !f.Ragged() {
			continue
		}
		_, capacity := b.Layout.Offsets(f.Name)
		if _, used := layout.Offsets(f.Name); used != capacity {
			return false
		}
	}
	return true
}

// moveOnlyBatch returns the batch that g has read, as the batch of step. It copies the slab only if that is not from
// alloc, or if user code has retained the batch.
func (g *rowGatherer) moveOnlyBatch(step batch.Step, layout batch.Layout, alloc batch.Allocator) (*batch.Batch, error) {
	b, err := g.batches[0].Move(alloc)
	g.batches = nil // Move has released or returned the batch, so g must not release it
	if err != nil {
		return nil, err
	}
	b.Step, b.Layout = step, layout
	// The source's metadata describes its own samples and columns. The pipeline sets these fields for its batches.
	b.Sources, b.Origins, b.Dropped, b.Kinds, b.Traits = nil, nil, nil, nil, traits.Traits{}
	return b, nil
}

// gatheredColumn returns the data that g read from each table for output column i. Untyped empty lists and fixed-size
// lists are converted to the output type where necessary.
func (r *Reader) gatheredColumn(g *rowGatherer, i int) ([]listColumn, error) {
	byTable := g.column(i)
	isRagged := r.encodesValues || r.Columns[i].Ragged() // Options.Whole makes every column a ragged list of encoded bytes
	if isRagged {
		if err := r.castEmptyLists(g, i, byTable); err != nil {
			return nil, err
		}
		r.castListsToTensors(g, i, byTable)
	}
	return byTable, nil
}

// mergedLayout returns the layout of a batch with the rows in refs. inputs holds the source data, indexed by column
// and then by table. Padded columns are sized to fit their longest row.
func (r *Reader) mergedLayout(inputs [][]listColumn, refs []rowRef) (batch.Layout, error) {
	fields := make([]batch.Field, len(r.Columns))
	var raggedItems []int // the total number of items in each column that stays ragged
	for i, c := range r.Columns {
		fields[i] = c.Field
		if r.encodesValues {
			fields[i] = bytesField(c.Name)
		}
		if !fields[i].Ragged() {
			continue
		}
		total, longest := countItems(inputs[i], refs)
		if staysRagged := r.padValues[i] == nil; staysRagged { // the column has no padding value
			raggedItems = append(raggedItems, total)
		} else if isVector := longest > 0 && longest == r.FixedLists[c.Name]; isVector {
			fields[i].Shape = withLength(c.Shape, longest)
		} else {
			fields[i].Shape = withLength(c.Shape, r.paddedLength(longest))
		}
	}
	return batch.NewLayout(fields, len(refs), raggedItems...)
}

// countItems returns the total and maximum list length of the rows in refs. byTable holds the column's data from each
// table.
func countItems(byTable []listColumn, refs []rowRef) (total, longest int) {
	for _, ref := range refs {
		_, items := byTable[ref.table].row(ref.row)
		total += items
		longest = max(longest, items)
	}
	return total, longest
}

// paddedLength returns the length to pad a column to, given the length of its longest row.
func (r *Reader) paddedLength(longest int) int {
	minLength := 1 // applies if all rows are empty
	if r.tables[0].isStandalone {
		// The only source is the user's own pipeline.Data. Pad it like a single table of files, which has no minimum.
		minLength = 0
	}
	return padding.Length(max(longest, minLength), r.padMultiple())
}

// int64One contains the bytes of int64(1).
var int64One = batch.Values("", []int64{1}).Data

// copyRows copies the rows in refs from byTable to dst and fills the rest of each row with pad, which is nil for an
// unpadded column. If writeOnes is true, it writes a 1 in place of each item to produce an attention mask.
func copyRows(dst listColumn, byTable []listColumn, refs []rowRef, pad []byte, writeOnes bool) {
	isRagged := dst.Offsets != nil
	if isRagged {
		dst.Offsets[0] = 0
	}
	for k, ref := range refs {
		from := &byTable[ref.table]
		values, items := from.row(ref.row)
		if isRagged {
			dst.Offsets[k+1] = dst.Offsets[k] + int32(items)
		}
		row, _ := dst.row(k)
		usedBytes := items * dst.itemBytes
		if writeOnes {
			fillWith(row[:usedBytes], int64One)
		} else {
			copyAs(row[:usedBytes], dst.Type, values, from.Type)
		}
		fillWith(row[usedBytes:], pad)
	}
}

// copyNulls copies the null flags of the rows read by g to the output batch b.
func (r *Reader) copyNulls(b *batch.Batch, g *rowGatherer) {
	for k, ref := range g.refs {
		for column, nulls := range g.batches[ref.table].Nulls {
			if r.tables[ref.table].isPartOfNestedColumn(column) {
				continue // the column became a field of a nested column, whose values contain the nulls
			}
			b.SetNull(column, k, nulls[ref.row])
		}
	}
}
