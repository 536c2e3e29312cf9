package view

import (
	"bytes"
	"fmt"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// paddingDetector detects rows that the tokenizer has already padded, for which a generated attention mask would be
// wrong. With no stored mask to consult, it looks for many rows of equal length that begin or end with the same
// repeated token. The zero value is ready to use and is safe for concurrent use.
//
// The Python counterpart is in _batches/prepadded.py.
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

// runKey identifies a run of repeated tokens that may be padding. Runs with equal keys are counted together.
type runKey struct {
	token     int64
	rowLength int
	edge      string // which end of the row the run is at: "begin" or "end"
}

// runCounts summarizes runs of a repeated token: the number of rows that have one, their total length, and the longest.
type runCounts struct{ rows, tokens, longest int }

// looksLikePadding reports whether the runs of a repeated token counted in c are frequent enough to be padding.
// inspectedRows is the total number of rows examined.
func (c runCounts) looksLikePadding(inspectedRows int) bool {
	if allEqual := c.tokens == c.rows*c.longest; allEqual { // more likely a fixed prefix or suffix
		return c.rows == inspectedRows && c.rows >= minEqualRuns
	}
	return c.tokens >= minRunTokens && c.rows*maxRowsPerRun >= inspectedRows
}

// inspect calls warn if the rows in tokens appear to have been padded by the tokenizer. The message begins with source.
// A detector warns at most once.
func (d *paddingDetector) inspect(tokens listColumn, source string, warn func(string)) {
	if !isIntegerList(shards.Column{Field: tokens.Field, Kind: "number"}) {
		return
	}
	if run, found := d.findPadding(tokens); found {
		warn(fmt.Sprintf("%s: column %q appears to be padded already (rows of %d tokens %s with repeats of token %d), "+
			"but the generated attention_mask marks that padding as real tokens; "+
			"tokenize without padding, or include the tokenizer's attention_mask column",
			source, tokens.Name, run.rowLength, run.edge, run.token))
	}
}

// findPadding scans a batch for runs of one token at the start or end of a row. It returns a run and true once that run
// has been seen often enough, across all calls, to look like padding.
func (d *paddingDetector) findPadding(tokens listColumn) (run runKey, found bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.done {
		return run, false
	}
	if d.runs == nil {
		d.runs = map[runKey]runCounts{}
	}
	d.rows += tokens.Rows
	d.done = d.rows >= maxPaddingDetectorRows
	for row := range tokens.Rows {
		for _, edge := range [...]string{"end", "begin"} {
			key, length := repeatedTokenAt(tokens.Row(row), edge)
			if length == 0 {
				continue
			}
			counts := d.runs[key]
			counts = runCounts{rows: counts.rows + 1, tokens: counts.tokens + length, longest: max(counts.longest, length)}
			d.runs[key] = counts
			if counts.looksLikePadding(d.rows) {
				d.done = true
				return key, true
			}
		}
	}
	return run, false
}

// repeatedTokenAt finds a repeated token at the given edge ("begin" or "end") of row. It returns a key that identifies
// the token, and the number of repetitions. length is 0 if there are too few repetitions or they fill the row.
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
