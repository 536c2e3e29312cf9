package document

import (
	"bytes"
	"fmt"
	"slices"
)

// Span is a range of a document's tokens that contains no padding, and belongs to one sequence.
type Span struct {
	Start, End int
	// Continues reports whether the span belongs to the same sequence as the previous one, from which padding
	// separates it.
	Continues bool
}

// Spans returns the spans of the document in the given row. It returns nil for the usual document, which is one
// sequence without padding, and an empty slice for one that has only padding. It returns an error if packing would
// teach something else than the document alone; the error does not name the row.
func (in *Inspector) Spans(row int) ([]Span, error) {
	_, tokens := in.tokens.row(row)
	spans, err := in.readMarkers(row, tokens)
	if err != nil {
		return nil, err
	}
	if mayLoseLabels := tokens > in.rules.RowLength || len(in.otherMasks) > 0; mayLoseLabels {
		err = in.checkLabels(row, tokens, spans)
	}
	return spans, err
}

// readMarkers returns the spans of a document that has the given number of tokens.
func (in *Inspector) readMarkers(row, tokens int) ([]Span, error) {
	mask, err := in.readAttentionMask(row, tokens)
	if err != nil {
		return nil, err
	}
	positions := in.positions.values(row)
	if len(positions) != tokens {
		if restarts := len(positions) > 0 && slices.Contains(positions[1:], 0); restarts {
			return nil, in.lengthError(Positions, len(positions), tokens)
		}
		positions = nil
	}
	starts, err := in.readSeqLengths(row, tokens, mask)
	if err != nil {
		return nil, err
	}
	if mask == nil && positions == nil && starts == nil {
		return nil, nil
	}

	spans := []Span{}
	previous, position := -1, 0 // the last token that is not padding, and the position that packing gives it
	hasOtherPositions := false
	for token := range tokens {
		if mask != nil && mask[token] == 0 {
			continue
		}
		startsSequence := previous < 0 || starts != nil && starts[token]
		startsSequence = startsSequence || mask != nil && mask[token] != mask[previous]
		startsSequence = startsSequence || positions != nil && positions[token] == 0
		if startsSequence || previous < token-1 {
			spans = append(spans, Span{Start: token, Continues: !startsSequence})
		}
		if position++; startsSequence {
			position = 0
		}
		hasOtherPositions = hasOtherPositions || positions != nil && positions[token] != float64(position)
		spans[len(spans)-1].End, previous = token+1, token
	}
	if hasOtherPositions {
		in.rules.OnOtherPositions()
	}
	if len(spans) == 1 && spans[0] == (Span{End: tokens}) {
		return nil, nil
	}
	return spans, nil
}

// readAttentionMask returns the attention mask of a document, or nil if the mask marks nothing.
func (in *Inspector) readAttentionMask(row, tokens int) ([]float64, error) {
	data, n := in.attentionMask.row(row)
	if n == 0 {
		return nil, nil
	}
	// A mask of ones may have any length, since programs often append a token without extending the mask.
	size := len(data) / n
	isConstant := bytes.Equal(data[size:], data[:len(data)-size])
	if isConstant && bytes.Count(data[:size], []byte{0}) < size {
		return nil, nil
	}
	if n != tokens {
		return nil, in.lengthError(AttentionMask, n, tokens)
	}
	mask := in.attentionMask.values(row)
	if slices.Contains(mask, 0) {
		in.rules.OnPadding()
	}
	return mask, nil
}

// readSeqLengths reports for each token of a document whether seq_lengths starts a sequence there. It returns nil if
// the document has one sequence. mask is the document's attention mask, or nil.
func (in *Inspector) readSeqLengths(row, tokens int, mask []float64) (starts []bool, err error) {
	lengths := in.seqLengths.values(row)
	if len(lengths) < 2 {
		return nil, nil
	}
	sum := 0.0
	for _, length := range lengths {
		sum += length
	}
	var counted []int // the tokens that the lengths count, which include the padding only if they must
	for token := range tokens {
		if mask == nil || mask[token] != 0 || sum >= float64(tokens) {
			counted = append(counted, token)
		}
	}
	// The lengths add up to more if the tokens were truncated.
	if isValid := sum >= float64(len(counted)) && slices.Min(lengths) >= 0; !isValid {
		return nil, fmt.Errorf("the lengths in column %q do not add up to the document's %d tokens; correct them, or %s",
			SeqLengths, len(counted), in.rules.RemovalAdvice)
	}
	starts = make([]bool, tokens)
	next := 0.0
	for _, length := range lengths {
		if next += length; next < float64(len(counted)) {
			// If the sequence begins with padding, it starts at its first real token.
			token := counted[int(next)]
			for mask != nil && token < tokens-1 && mask[token] == 0 {
				token++
			}
			starts[token] = true
		}
	}
	return starts, nil
}

func (in *Inspector) lengthError(column string, values, tokens int) error {
	return fmt.Errorf("column %q has %d values, but the document has %d tokens; provide one value per token, or %s",
		column, values, tokens, in.rules.RemovalAdvice)
}

// Clip returns the parts of spans that lie in the tokens [start, end), counted from start. These tokens begin a new
// piece of a packed row, so the first span continues nothing. Like nil, the result of nil stands for a plain sequence.
func Clip(spans []Span, start, end int) []Span {
	if spans == nil {
		return nil
	}
	clipped := []Span{}
	for _, s := range spans {
		if s.Start < end && s.End > start {
			continues := s.Continues && len(clipped) > 0
			clipped = append(clipped, Span{Start: max(s.Start, start) - start, End: min(s.End, end) - start, Continues: continues})
		}
	}
	return clipped
}
