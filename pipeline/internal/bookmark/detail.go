package bookmark

import "slices"

// This file makes smaller versions of PendingInputs, so that a checkpoint can stay within its size limit.
//
// A transform turns each input row of a stream into documents. PendingInputs lists, for each shuffle window, the input
// rows whose documents have not all been delivered yet. If the run resumes with a changed stream (for example, a new
// transform), only the listed rows are read again. So a less detailed version loses more documents, which it counts in
// Omitted.Skipped.

// numDetailLevels is the number of versions that [PendingInputs.DetailLevels] returns.
const numDetailLevels = 4

// Variants holds versions of one bookmark (saved read position) at increasing levels of detail, so that a checkpoint
// can use the largest that fits. The first element is nil if the bookmark may be omitted.
type Forms [numDetailLevels]*Bookmark

// UniformVariants returns Variants that use b at every level of detail.
func Only(b Bookmark) Forms { return Forms{&b, &b, &b, &b} }

// DetailLevels returns four versions of r, from the smallest to the largest. They list:
//
//  1. no input rows at all,
//  2. only the input rows of which nothing was delivered,
//  3. also the partly delivered rows, with truncated fingerprints (hashes) of their documents,
//  4. everything, as r itself does.
func (r *Record) DetailLevels() []*Record {
	wholeRowsOnly := r.withoutPartialRows()
	minimal := wholeRowsOnly.withoutWholeRows()
	// Removing partly delivered rows raises the count of omitted documents.
	hasPartialRows := wholeRowsOnly.Omitted != r.Omitted
	if !hasPartialRows { // the last three versions are the same
		return []*Record{minimal.Encoded(), r, r, r}
	}
	return []*Record{minimal.Encoded(), wholeRowsOnly.Encoded(), r.withShortFingerprints().Encoded(), r}
}

// withoutPartialRows returns a copy of r without the input rows whose output was partly delivered. Their undelivered
// documents are added to Omitted.
func (r Record) withoutPartialRows() Record {
	smaller := r
	smaller.Windows = nil
	for _, w := range r.Windows {
		smaller.Windows = AppendSelection(smaller.Windows, Selection{Spans: w.Spans, WholeRows: w.WholeRows})
		for _, partial := range w.Partial {
			smaller.Omitted.LeftOut += partial.Documents()
		}
	}
	return smaller
}

// withoutWholeRows returns a copy of r with Windows cleared and the documents of those rows added to Omitted. Partly
// delivered rows must already have been removed by withoutPartialRows.
func (r Record) withoutWholeRows() Record {
	smaller := r
	smaller.Windows = nil
	smaller.Documents = 0
	smaller.Omitted.LeftOut += r.Documents
	return smaller
}

// withShortFingerprints returns a copy of r with its document hashes truncated to save space.
func (r Record) withShortFingerprints() Record {
	smaller := r
	smaller.Windows = nil
	for _, w := range r.Windows {
		w.Partial = slices.Clone(w.Partial)
		for i, partial := range w.Partial {
			w.Partial[i] = partial.truncateFingerprints()
		}
		smaller.Windows = append(smaller.Windows, w)
	}
	return smaller
}
