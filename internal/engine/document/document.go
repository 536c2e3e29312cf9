// Package document decides what a model should learn from tokenized documents that are packed or bucketed. Datasets and
// streams share it, so that both give the same rows and the same errors.
//
// A stored document is not always one plain sequence of tokens. Three "marker" columns describe its structure:
//
//   - attention_mask is 0 for padding, which packing leaves out. If it numbers several sequences, as in 1 1 2 2 0, a
//     new sequence starts where the number changes.
//   - position_ids restarts at 0 where a new sequence starts.
//   - seq_lengths lists the lengths of the sequences.
//
// [Inspector.Spans] turns the markers into ranges of tokens (spans.go). It also rejects a document whose packed labels
// would be wrong (labels.go). [Inspector.CheckUnmarkedPadding] detects padding that no marker marks (padding.go).
package document

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// These are the column names that Hugging Face transformers and TRL use.
const (
	AttentionMask = "attention_mask"
	Positions     = "position_ids"
	SeqLengths    = "seq_lengths"
	Labels        = "labels"
)

// IgnoredLabel is the label that the loss function ignores.
const IgnoredLabel = -100

// Rules names the columns of the documents, and says how they are packed. The named columns may be absent.
type Rules struct {
	Tokens     string   // the token column
	LossMask   string   // the loss mask that the user has named, or ""
	Markers    []string // the marker columns that describe the tokens
	OtherMasks []string // the columns that look like loss masks, although the user has not named them

	RowLength    int  // the number of tokens in a packed row
	DropsLong    bool // whether documents longer than a row are left out
	Concatenates bool // whether the user has asked to split documents wherever a row ends

	// RemovalAdvice tells the user how to keep a column from being read, as in "exclude the column with ...".
	RemovalAdvice string

	OnPadding        func() // is called for each document that has padding
	OnOtherPositions func() // is called for each document whose position_ids are not those that packing generates
}

// Inspector examines the documents of one batch. It is not safe for concurrent use.
type Inspector struct {
	rules Rules

	tokens, labels, lossMask             list
	attentionMask, positions, seqLengths list
	otherMasks                           []list
}

// NewInspector returns an Inspector for the documents in columns, which has one document in each row.
func NewInspector(rules Rules, columns []batch.Column) *Inspector {
	marker := func(name string) list {
		if !slices.Contains(rules.Markers, name) {
			return list{}
		}
		return findList(columns, name)
	}
	in := &Inspector{
		rules:         rules,
		tokens:        findList(columns, rules.Tokens),
		labels:        findList(columns, Labels),
		lossMask:      findList(columns, rules.LossMask),
		attentionMask: marker(AttentionMask),
		positions:     marker(Positions),
		seqLengths:    marker(SeqLengths),
	}
	for _, name := range rules.OtherMasks {
		in.otherMasks = append(in.otherMasks, findList(columns, name))
	}
	return in
}

// list reads the rows of a column that has a flat list of numbers in each row. The zero value has only empty lists.
type list struct {
	column batch.Column
	buffer []float64
}

// findList returns the named column. If it is absent or does not contain flat lists, the result has only empty lists.
func findList(columns []batch.Column, name string) list {
	i := slices.IndexFunc(columns, func(c batch.Column) bool { return c.Name == name })
	if i < 0 || len(columns[i].Shape) != 1 {
		return list{}
	}
	return list{column: columns[i]}
}

// row returns the values of a row as they are stored, and their number.
func (l *list) row(row int) (data []byte, n int) {
	c := &l.column
	if c.Shape == nil {
		return nil, 0
	}
	first, end := row*c.Shape[0], (row+1)*c.Shape[0]
	if c.Ragged() {
		first, end = int(c.Offsets[row]), int(c.Offsets[row+1])
	}
	return c.Data[first*c.Type.Size() : end*c.Type.Size()], end - first
}

// values returns the values of a row. They are valid until the next call.
func (l *list) values(row int) []float64 {
	data, n := l.row(row)
	if n == 0 {
		return nil
	}
	field := batch.Field{Type: l.column.Type}
	if field.Type == batch.Float16 || field.Type == batch.BFloat16 {
		field.Type = batch.Uint16 // only masks have these types, and the bits tell 0 from other values
	}
	l.buffer = batch.Append(l.buffer[:0], batch.Column{Field: field, Data: data})
	return l.buffer
}

// perToken is like values, but returns nil unless the row has one value for each of its tokens.
func (l *list) perToken(row, tokens int) []float64 {
	if _, n := l.row(row); n != tokens {
		return nil
	}
	return l.values(row)
}
