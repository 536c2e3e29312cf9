package view

import (
	"bytes"
	"fmt"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// paddingDetector detects rows that the tokenizer has already padded, for which a generated attention mask is wrong.
// There is no stored mask to consult, unlike in paddedDocumentCheck. So it looks for the trace that padding leaves: many rows
// of one length begin or end with a run of the same token. The zero value is ready, and safe for concurrent use.
//
// Python applies a similar rule to the rows of its transforms, in _batches/prepadded.py.
type paddingDetector struct {
	mu   sync.Mutex
	done bool // whether the check has warned, or has inspected enough rows
	rows int  // the number of rows inspected so far
	runs map[runKey]runCounts
}

// These limits keep the repeated tokens of ordinary text from causing a warning.
const (
	maxPaddingDetectorRows = 4096 // the check ends after this many rows
	minRunLength           = 4    // shorter runs are ignored
	minRunTokens           = 16   // the minimum total length of the matching runs
	maxRowsPerRun          = 8    // at least one in this many rows must have a matching run
	minEqualRuns           = 64   // the number of rows that is required if all their runs are equally long
)

// runKey is equal for runs that the same padding may have produced.
type runKey struct {
	token     int64
	rowLength int
	edge      string // "begin" or "end"
}

// runCounts summarizes the runs that have the same runKey.
type runCounts struct{ rows, tokens, longest int }

// looksLikePadding reports whether the runs, which were found in inspectedRows rows, justify a warning.
func (c runCounts) looksLikePadding(inspectedRows int) bool {
	if allEqual := c.tokens == c.rows*c.longest; allEqual { // more likely a fixed prefix or suffix
		return c.rows == inspectedRows && c.rows >= minEqualRuns
	}
	return c.tokens >= minRunTokens && c.rows*maxRowsPerRun >= inspectedRows
}

// inspect examines the tokens of one batch, and warns at most once. source names their origin in the warning.
func (c *paddingDetector) inspect(tokens listColumn, source string, warn func(string)) {
	if !isIntegerList(shards.Column{Field: tokens.Field, Kind: "number"}) {
		return
	}
	if run, found := c.findPadding(tokens); found {
		warn(fmt.Sprintf("%s: column %q appears to be padded already (rows of %d tokens %s with repeats of token %d), "+
			"but the generated attention_mask marks that padding as real tokens; "+
			"tokenize without padding, or include the tokenizer's attention_mask column",
			source, tokens.Name, run.rowLength, run.edge, run.token))
	}
}

// findPadding counts the runs in tokens, and returns one that looks like padding in all rows so far.
func (c *paddingDetector) findPadding(tokens listColumn) (run runKey, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.done {
		return run, false
	}
	if c.runs == nil {
		c.runs = map[runKey]runCounts{}
	}
	c.rows += tokens.Rows
	c.done = c.rows >= maxPaddingDetectorRows
	for row := range tokens.Rows {
		for _, edge := range [...]string{"end", "begin"} {
			key, length := repeatedTokenAt(tokens.Row(row), edge)
			if length == 0 {
				continue
			}
			counts := c.runs[key]
			counts = runCounts{rows: counts.rows + 1, tokens: counts.tokens + length, longest: max(counts.longest, length)}
			c.runs[key] = counts
			if counts.looksLikePadding(c.rows) {
				c.done = true
				return key, true
			}
		}
	}
	return run, false
}

// repeatedTokenAt returns the run of one token at an edge of a row. length is 0 if the run is too short, or is the whole row.
func repeatedTokenAt(row batch.Column, edge string) (key runKey, length int) {
	fromEdge := func(i int) batch.Column {
		if edge == "end" {
			i = row.Rows - 1 - i
		}
		return row.Row(i)
	}
	for length < row.Rows && bytes.Equal(fromEdge(length).Data, fromEdge(0).Data) {
		length++
	}
	if length < minRunLength || length == row.Rows {
		return key, 0
	}
	token := batch.Append([]int64{}, fromEdge(0))[0]
	return runKey{token: token, rowLength: row.Rows, edge: edge}, length
}
