package document

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// This file detects padding that no attention_mask marks. Python's _batches/prepadded.py applies the same rule to the
// results of Python transforms that are bucketed.

// These limits keep the repeated tokens of ordinary text from counting as padding.
const (
	minRunLength = 2  // a single token, such as the end-of-text token, is no run
	minRunTokens = 16 // the minimum total length of the runs
)

// CheckUnmarkedPadding returns an error if the documents are evidently padded: they have one length, and most begin or
// end with runs of one token. The runs must have various lengths, and the token must be rare elsewhere. Padding at the
// end is accepted if the loss ignores it. Documents that have an attention mask are not checked.
func (in *Inspector) CheckUnmarkedPadding() error {
	tokens := &in.tokens
	if tokens.column.Rows == 0 || tokens.column.Type >= batch.Float16 { // the float types come last
		return nil
	}
	_, length := tokens.row(0)
	for row := range tokens.column.Rows {
		_, n := tokens.row(row)
		_, maskValues := in.attentionMask.row(row)
		if n != length || n == 0 || maskValues > 0 {
			return nil
		}
	}
	for _, edge := range []string{"end", "begin"} {
		token, runs := in.findRuns(edge == "end")
		if runs == nil || edge == "end" && !in.learnsRuns(runs, length) {
			continue
		}
		return fmt.Errorf("column %q is padded (its rows have %d tokens, and most %s with repeats of token %.0f), but no "+
			"attention_mask marks the padding, so it would count as text; tokenize without padding, or include the "+
			"tokenizer's attention_mask column; if these tokens are text, add an attention_mask of ones",
			tokens.column.Name, length, edge, token)
	}
	return nil
}

// findRuns returns the token that evidently pads the beginning or the end of the documents, and the length of its run
// in each document. runs is nil if there is no such token.
func (in *Inspector) findRuns(atEnd bool) (token float64, runs []int) {
	rows := in.tokens.column.Rows
	// edgeFirst returns the tokens of a row, starting at the edge.
	edgeFirst := func(row int) []float64 {
		values := in.tokens.values(row)
		if atEnd {
			slices.Reverse(values)
		}
		return values
	}
	rowsWithRun := map[float64]int{}
	for row := range rows {
		values := edgeFirst(row)
		if run := runLength(values, values[0]); run >= minRunLength && run < len(values) {
			if rowsWithRun[values[0]]++; 2*rowsWithRun[values[0]] > rows {
				token, runs = values[0], make([]int, rows)
			}
		}
	}
	if runs == nil {
		return 0, nil
	}
	inRuns, elsewhere := 0, 0
	runLengths := map[int]bool{}
	for row := range rows {
		values := edgeFirst(row)
		runs[row] = runLength(values, token)
		if runs[row] >= minRunLength {
			runLengths[runs[row]] = true
			inRuns += runs[row]
		}
		text := values[runs[row]:]
		slices.Reverse(text)
		for _, value := range text[runLength(text, token):] { // the other edge may be padded too
			if value == token {
				elsewhere++
			}
		}
	}
	if len(runLengths) < 2 || inRuns < max(minRunTokens, elsewhere) {
		return 0, nil
	}
	return token, runs
}

// learnsRuns reports whether the loss counts the runs at the end of the documents, which have the given length. The
// first token of a run may count, since the padding token is often also the end-of-text token.
func (in *Inspector) learnsRuns(runs []int, length int) bool {
	for row, run := range runs {
		if in.learnsFrom(row, length-run+1) {
			return true
		}
	}
	return false
}

// runLength returns the number of values at the start that equal token.
func runLength(values []float64, token float64) (n int) {
	for n < len(values) && values[n] == token {
		n++
	}
	return n
}
