package bookmark

import "slices"

// This file makes smaller versions of PendingInputs, so that a checkpoint can stay within its size limit.
//
// A transform turns each input row of a stream into documents. PendingInputs lists, for each shuffle window, the input
// rows whose documents have not all been delivered yet. If the run resumes with a changed stream (for example, a new
// transform), only the listed rows are read again. So a less detailed version loses more documents, which it counts in
// Omitted.Skipped.

// numDetailLevels is the number of levels of detail at which a bookmark can be saved. Lower levels take less space in a
// checkpoint.
const numDetailLevels = 4

// Variants holds versions of one bookmark (saved read position) at increasing levels of detail, so that a checkpoint
// can use the largest that fits. The first element is nil if the bookmark may be omitted.
type Variants [numDetailLevels]*Bookmark

// UniformVariants returns Variants that use b at every level of detail.
func UniformVariants(b Bookmark) Variants { return Variants{&b, &b, &b, &b} }

// DetailLevels returns four versions of p, from the smallest to the largest. They list:
//
//  1. no input rows at all,
//  2. only the input rows of which nothing was delivered,
//  3. also the partly delivered rows, with truncated fingerprints (hashes) of their documents,
//  4. everything, as p itself does.
func (p *PendingInputs) DetailLevels() []*PendingInputs {
	wholeRowsOnly := p.withoutPartialRows()
	minimal := wholeRowsOnly.withoutInputRows()
	// Removing partly delivered rows raises the count of omitted documents.
	hasPartialRows := wholeRowsOnly.Omitted != p.Omitted
	if !hasPartialRows { // the last three versions are the same
		return []*PendingInputs{minimal.Encode(), p, p, p}
	}
	return []*PendingInputs{minimal.Encode(), wholeRowsOnly.Encode(), p.withShortFingerprints().Encode(), p}
}

// withoutPartialRows returns a smaller copy of p that leaves out the input rows whose documents were only partly
// delivered to training. Their remaining documents are counted in the Omitted field.
func (p PendingInputs) withoutPartialRows() PendingInputs {
	smaller := p
	smaller.Windows = nil
	for _, w := range p.Windows {
		smaller.Windows = AppendSelection(smaller.Windows, Selection{Spans: w.Spans, WholeRows: w.WholeRows})
		for _, partial := range w.Partial {
			smaller.Omitted.Skipped += partial.NumPendingDocuments()
		}
	}
	return smaller
}

// withoutInputRows returns a minimal copy of p that only counts the undelivered documents instead of listing their
// input rows. Partly delivered rows must already have been removed by withoutPartialRows.
func (p PendingInputs) withoutInputRows() PendingInputs {
	smaller := p
	smaller.Windows = nil
	smaller.Documents = 0
	smaller.Omitted.Skipped += p.Documents
	return smaller
}

// withShortFingerprints returns a copy of p with its document hashes truncated to save space.
func (p PendingInputs) withShortFingerprints() PendingInputs {
	smaller := p
	smaller.Windows = nil
	for _, w := range p.Windows {
		w.Partial = slices.Clone(w.Partial)
		for i, partial := range w.Partial {
			w.Partial[i] = partial.truncateFingerprints()
		}
		smaller.Windows = append(smaller.Windows, w)
	}
	return smaller
}
