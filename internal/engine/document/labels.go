package document

import (
	"fmt"
	"iter"
)

// This file rejects the documents whose labels would be wrong after packing. A target is a token that a model can learn
// to predict: one that is neither padding nor the first of its sequence.

// checkLabels returns an error if packing would ignore a loss mask of the document, or damage it by splitting it. spans
// is nil for a plain sequence.
func (in *Inspector) checkLabels(row, tokens int, spans []Span) error {
	if spans == nil {
		spans = []Span{{End: tokens}}
	}
	if tokens > in.rules.RowLength {
		realTokens := 0
		for _, s := range spans {
			realTokens += s.End - s.Start
		}
		if in.rules.DropsLong && realTokens > in.rules.RowLength {
			return nil
		}
		if realTokens < tokens {
			return fmt.Errorf("the document is padded to %d tokens, which exceeds the packed length of %d; "+
				"tokenize without padding, or increase the packed length", tokens, in.rules.RowLength)
		}
		if err := in.checkSplit(row, tokens, spans); err != nil {
			return err
		}
	}
	for i := range in.otherMasks {
		if mask := &in.otherMasks[i]; in.wouldChangeLabels(mask, row, tokens, spans) {
			return fmt.Errorf("column %q looks like a loss mask, but the tokens for which it is 0 would be trained on; "+
				"to exclude them, set Packing.LossMask to %[1]q; to train on them, %s", mask.column.Name, in.rules.RemovalAdvice)
		}
	}
	return nil
}

// checkSplit returns an error if splitting a long document, which has no padding, would separate a completion from its
// prompt. Plain text may be split.
func (in *Inspector) checkSplit(row, tokens int, sequences []Span) error {
	if in.rules.Concatenates {
		return nil
	}
	excludedBy := in.exclusions(row, tokens)
	for _, s := range sequences {
		// A long document is split at the multiples of the row length.
		if isSplit := s.Start/in.rules.RowLength != (s.End-1)/in.rules.RowLength; !isSplit {
			continue
		}
		for token := s.Start + 1; token < s.End; token++ {
			if column := excludedBy(token); column != "" {
				return fmt.Errorf("the document has %d tokens, which exceeds the packed length of %d, and column %q excludes "+
					"some of them from the loss, so splitting it could train on a completion without its prompt; "+
					`increase the packed length, set Packing.TooLong to "drop" to skip such documents, `+
					`or use strategy "concat" to split them anyway`, tokens, in.rules.RowLength, column)
			}
		}
	}
	return nil
}

// wouldChangeLabels reports whether mask, if it were the document's loss mask, would exclude a target that counts.
func (in *Inspector) wouldChangeLabels(mask *list, row, tokens int, spans []Span) bool {
	values := mask.perToken(row, tokens)
	if values == nil {
		return false
	}
	excludedBy := in.exclusions(row, tokens)
	keepsSome, excludesSome := false, false
	for token := range targets(spans) {
		if excludedBy(token) == "" {
			keepsSome = keepsSome || values[token] != 0
			excludesSome = excludesSome || values[token] == 0
		}
	}
	// A mask that would exclude all of the stored labels means something else, such as the tokens of the prompt.
	_, storedLabels := in.labels.row(row)
	return excludesSome && (keepsSome || storedLabels == 0)
}

// exclusions returns a function that names the column by which a token of the document is excluded from the loss, or
// returns "" if the token counts. The function is valid until the next call.
func (in *Inspector) exclusions(row, tokens int) func(token int) string {
	labels, mask := in.labels.perToken(row, tokens), in.lossMask.perToken(row, tokens)
	return func(token int) string {
		switch {
		case mask != nil && mask[token] == 0:
			return in.rules.LossMask
		case labels != nil && labels[token] == IgnoredLabel:
			return Labels
		}
		return ""
	}
}

// targets yields the tokens of spans, except the first one of each sequence.
func targets(spans []Span) iter.Seq[int] {
	return func(yield func(int) bool) {
		for _, s := range spans {
			for token := s.Start; token < s.End; token++ {
				if (token > s.Start || s.Continues) && !yield(token) {
					return
				}
			}
		}
	}
}

// ChangesTargets reports whether honoring the spans of a document changes what a causal model learns from it, compared
// with treating all of its tokens as one sequence. It does not if the only difference is padding at the end that the
// loss ignores.
func (in *Inspector) ChangesTargets(row int, spans []Span) bool {
	if spans == nil {
		return false
	}
	if len(spans) > 1 || len(spans) == 1 && spans[0].Start > 0 {
		return true
	}
	paddingStart := 1 // the first token is never a target
	if len(spans) == 1 {
		paddingStart = spans[0].End
	}
	return in.learnsFrom(row, paddingStart)
}

// learnsFrom reports whether the loss counts any token of the document from the given one on.
func (in *Inspector) learnsFrom(row, first int) bool {
	_, tokens := in.tokens.row(row)
	excludedBy := in.exclusions(row, tokens)
	for token := first; token < tokens; token++ {
		if excludedBy(token) == "" {
			return true
		}
	}
	return false
}
