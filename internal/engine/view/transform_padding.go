package view

import (
	"maps"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// TransformPadder pads the columns of Options.Pad that the tables lack, because pipeline.Config.Transform creates
// them. It is safe for concurrent use.
type TransformPadder struct {
	padValues map[string]float64 // the padding value of each such column
	maxLength int                // Options.MaxLength
	multiple  int                // Options.PadMultiple
	fixed     map[string]int     // the length of each stored list column that contains vectors
	bucketed  bool               // if so, all lists are padded, and input_ids gets an attention mask

	checkedRows atomic.Int64 // the number of rows that have passed checkFirstRows
}

// NewTransformPadder returns a TransformPadder, or nil if the tables have all columns of Options.Pad.
func (r *Reader) NewTransformPadder() (*TransformPadder, error) {
	if r.Columns == nil { // only user code knows the columns
		return nil, nil
	}
	pads, err := r.requestedPadValues()
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(pads, func(name string, _ float64) bool { return !r.defersPadding(name) })
	if len(pads) == 0 {
		return nil, nil
	}
	opts := r.tables[0].opts
	for _, t := range r.tables {
		if t.opts.MaxLength != opts.MaxLength {
			return nil, fault.Optionf("pipeline: Options.MaxLength is %d for source %d (%s), but %d for source 0; "+
				"use the same value for all sources, because it also applies to the columns from Config.Transform",
				t.opts.MaxLength, t.index, t.name, opts.MaxLength)
		}
	}
	return &TransformPadder{
		padValues: pads,
		maxLength: opts.MaxLength,
		multiple:  opts.PadMultiple,
		fixed:     r.fixedLists(),
		bucketed:  r.set.isBucketed,
	}, nil
}

// Pad returns a truncated and padded copy of the transform's result, on the Go heap. It does not release b.
func (p *TransformPadder) Pad(b *batch.Batch) (*batch.Batch, error) {
	described := p.inferColumns(b)
	if len(b.Samples) > 0 { // a transform may return a batch without rows unchanged
		if err := p.checkColumns(described); err != nil {
			return nil, err
		}
	}
	var columns []batch.Column
	for _, c := range described {
		column, err := p.resize(c, b.Column(c.Name))
		if err != nil {
			return nil, err
		}
		columns = append(columns, column)
	}
	if p.needsMask(described) {
		if err := p.checkFirstRows(b); err != nil {
			return nil, err
		}
		columns = append(columns, p.attentionMask(b.Column(inputIDs)))
	}
	out, err := batch.From(b.Step, columns...)
	if err != nil {
		return nil, err
	}
	out.Sources, out.Origins, out.Dropped = b.Sources, b.Origins, b.Dropped
	out.Nulls, out.Kinds, out.Traits = b.Nulls, b.Kinds, b.Traits
	return out, nil
}

// inferColumns returns the schema of b. Variable-length uint8 columns are treated as byte strings unless they are known
// to hold lists of numbers.
func (p *TransformPadder) inferColumns(b *batch.Batch) (columns []storage.Column) {
	for _, f := range b.Layout.Fields() {
		c := storage.Column{Field: f, Kind: "number"}
		_, isNamed := p.padValues[f.Name]
		isKnownList := isNamed || f.Name == attentionMask || b.Column(f.Name).Bool
		switch kind := b.Kinds[f.Name]; {
		case !f.Equal(bytesField(f.Name)): // the column cannot contain byte strings
		case kind != "" && kind != "binary":
			c.Kind = kind
		case !isKnownList:
			c.Kind = "binary"
		}
		columns = append(columns, c)
	}
	return columns
}

// checkColumns returns an error unless the transform has returned lists for each column that is to be padded.
func (p *TransformPadder) checkColumns(columns []storage.Column) error {
	for _, name := range slices.Sorted(maps.Keys(p.padValues)) {
		i := columnIndex(columns, name)
		if i < 0 {
			return fault.Optionf("pipeline: Options.Pad specifies column %q, but the batches have no such column; "+
				"Config.Transform returned the columns %q", name, columnNames(columns))
		}
		if !isList(columns[i]) {
			return fault.Optionf("pipeline: Options.Pad cannot be applied to column %s from Config.Transform, "+
				"which does not contain lists of numbers", describeColumn(columns[i]))
		}
	}
	return nil
}

// padValue returns the padding value for c and reports whether c should be padded.
func (p *TransformPadder) padValue(c storage.Column) (pad float64, isPadded bool) {
	if !isList(c) {
		return 0, false
	}
	if pad, ok := p.padValues[c.Name]; ok {
		return pad, true
	}
	// The mask must stay as long as the tokens, even if the transform has returned it with a fixed shape.
	_, padsTokens := p.padValues[inputIDs]
	followsTokens := padsTokens && c.Name == attentionMask
	return defaultBucketPad(c), p.bucketed && (c.Ragged() || followsTokens)
}

// resize truncates and pads data according to the options for column c.
func (p *TransformPadder) resize(c storage.Column, data batch.Column) (batch.Column, error) {
	pad, isPadded := p.padValue(c)
	multiple := p.multiple
	if p.isVector(c, data) {
		multiple = 0
	} else if isPadded || isRagged(c) {
		data = p.truncate(data)
	}
	if !isPadded {
		return data, nil
	}
	encoded := value.EncodeNumber(c.Type, pad)
	if encoded == nil {
		return data, invalidPadError(c, pad)
	}
	return padLists(data, encoded, multiple), nil
}

// isVector reports whether data, the rows of column c, is a stored list of fixed length that has kept this length.
func (p *TransformPadder) isVector(c storage.Column, data batch.Column) bool {
	length, isFixed := p.fixed[c.Name]
	if !isFixed || !isRagged(c) {
		return false
	}
	_, longest := countItems([]listColumn{newListColumn(data)}, allRowRefs(data))
	return longest == length
}

// truncate applies Options.MaxLength to a column of lists.
func (p *TransformPadder) truncate(lists batch.Column) batch.Column {
	if p.maxLength <= 0 {
		return lists
	}
	return truncateLists(lists, p.maxLength)
}

// padLists returns a copy of lists in which all rows are padded to the same length, which is rounded up to multiple
// unless that is 0. padValue holds the raw bytes of one padding element.
func padLists(lists batch.Column, padValue []byte, multiple int) batch.Column {
	from, refs := []listColumn{newListColumn(lists)}, allRowRefs(lists)
	_, longest := countItems(from, refs)
	padded := batch.Column{Field: lists.Field, Rows: lists.Rows, Bool: lists.Bool}
	padded.Shape = withLength(lists.Shape, padding.Length(max(1, longest), multiple))
	padded.Data = make([]byte, padded.Rows*padded.RowBytes())
	const writeOnes = false
	copyRows(newListColumn(padded), from, refs, padValue, writeOnes)
	return padded
}

// needsMask reports whether an attention mask should be generated for a batch with the given columns.
func (p *TransformPadder) needsMask(columns []storage.Column) bool {
	i := columnIndex(columns, inputIDs)
	if i < 0 || hasColumn(columns, attentionMask) {
		return false
	}
	_, padsTokens := p.padValue(columns[i])
	return p.bucketed && padsTokens
}

// checkFirstRows returns an error if b has some of the first rows, and these are padded already. Later batches are not
// checked, because the rows of a bucket often have one length, so that one of many buckets would look padded by chance.
func (p *TransformPadder) checkFirstRows(b *batch.Batch) error {
	if p.checkedRows.Load() >= numFirstRows {
		return nil
	}
	if err := checkUnpadded("Config.Transform", inputIDs, stream.ColumnsOf(b)); err != nil {
		return err
	}
	p.checkedRows.Add(int64(len(b.Samples)))
	return nil
}

// attentionMask returns the attention mask that matches tokens after truncation and padding. tokens must not be padded
// yet.
func (p *TransformPadder) attentionMask(tokens batch.Column) batch.Column {
	lists := newListColumn(p.truncate(tokens))
	ones := make([][]int64, lists.Rows)
	for row := range ones {
		_, length := lists.row(row)
		ones[row] = slices.Repeat([]int64{1}, length)
	}
	return padLists(batch.Ragged(attentionMask, ones), value.EncodeNumber(batch.Int64, 0), p.multiple)
}

// allRowRefs returns references to all rows of c, treating c as the only source table.
func allRowRefs(c batch.Column) []rowRef {
	refs := make([]rowRef, c.Rows)
	for row := range refs {
		refs[row].row = row
	}
	return refs
}
