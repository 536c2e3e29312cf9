package view

import (
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
)

// This file reports problems with the row lengths of custom data (a user's implementation of pipeline.Data). Packing
// and bucketing measure those lengths once, and keep them in Set.plannedLength. Unlike files, custom data has no
// version that would reveal a later change.

// WarnUnmeasuredRows warns if the lengths of any rows could not be read. Other ranks may have failed on different rows,
// and would then pack or bucket the data differently.
func (s *Set) WarnUnmeasuredRows() {
	for _, t := range s.tables() {
		if t.isCustom() && len(t.customSource().unmeasuredRows) > 0 {
			t.opts.Warn(fmt.Sprintf("%s: this rank found %d bad row(s). If other ranks find different bad rows, "+
				"valid rows may be duplicated or skipped; select only the valid rows before packing or bucketing",
				t.name, len(t.customSource().unmeasuredRows)))
		}
	}
}

// warnIfLengthsChanged warns if a row that g read from a custom dataset has changed in length since it was assigned to
// a bucket. It warns at most once per dataset.
func (r *Reader) warnIfLengthsChanged(g *rowGatherer) {
	for i, t := range g.tables {
		if !t.isCustom() || g.batches[i] == nil {
			continue
		}
		column := t.customSource().bucketedBy
		if !hasColumn(t.Columns(), column) {
			continue // the lengths do not come from a column of the batch
		}
		lengths := lengthsInColumn(g.batches[i].Column(column))
		for _, ref := range g.refs {
			if ref.table != i {
				continue
			}
			if planned, actual := r.plannedLength(ref.sample), lengths[ref.row]; actual != planned {
				r.warnLengthChanged(t, g.tableRow(&ref), planned, actual)
			}
		}
	}
}

// plannedLength returns the length that a row had when it was bucketed.
func (r *Reader) plannedLength(row int) float64 {
	// Each source has its own planned lengths, but r.rows numbers the rows of all sources end to end.
	source := intervalIndex(r.rows.childStarts, row)
	rowInSource := row - r.rows.childStarts[source]
	return r.rows.children[source].plannedLength(rowInSource)
}

func (r *Reader) warnLengthChanged(t *sourceTable, row int, planned, actual float64) {
	r.warned.Do("length "+t.name, func() {
		t.opts.Warn(fmt.Sprintf("the length of row %d of %s has changed from %v to %v, "+
			"so buckets may exceed their size limit or contain more padding; "+
			"keep row lengths constant, or reopen the dataset", row, t.name, planned, actual))
	})
}

// lengthsInColumn returns the length of each row of c. A scalar column is assumed to hold the lengths themselves.
func lengthsInColumn(c batch.Column) []float64 {
	lengths := make([]float64, 0, c.Rows)
	if len(c.Shape) == 0 {
		return batch.Append(lengths, c)
	}
	lists := newListColumn(c)
	for row := range c.Rows {
		_, n := lists.row(row)
		lengths = append(lengths, float64(n))
	}
	return lengths
}

// locateInvalidLength annotates a bucketing error with the source name and original index of the first row whose length
// is invalid or too large. It returns err unchanged if it has no location to add.
func (s *Set) locateInvalidLength(err error, cfg groups.Config) error {
	isBucketing := cfg.Strategy == groups.Buckets || cfg.Strategy == groups.GivenLengths
	lengthsInMemory := s.plannedLength != nil // the search below needs them, but only custom data has them
	if !isBucketing || !lengthsInMemory {
		return err
	}
	if s.table != nil { // s is the table itself, so the error already has the right row number
		return err
	}
	sizeLimit := max(cfg.GivenSize, float64(cfg.Size)) // only one of the two is set
	for sample := range s.numSamples {
		length := s.plannedLength(sample)
		if cfg.Strategy == groups.Buckets { // for token counts, the limit applies after padding
			length = float64(padding.Length(int(length), cfg.Options.PadMultiple))
		}
		isValid := length >= 0 && length <= sizeLimit // false for NaN
		if !isValid {
			leaf, row := s.resolveSample(sample)
			return fmt.Errorf("%w (row %d of the bucketed dataset is row %d of %s)", err, sample, row, leaf.table.name)
		}
	}
	return err
}
