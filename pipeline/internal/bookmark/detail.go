package bookmark

import "slices"

// This file makes smaller versions of a Record, so that a saved state can stay within its size limit.
//
// A transform turns each input row of a stream into documents. A Record lists, for each shuffle window, the input rows
// whose documents have not all been delivered yet. If the run resumes with a change, such as a new transform, only the
// listed rows are read again. So a less detailed Record loses more documents, which it counts in Omitted.LeftOut.

// numDetailLevels is the number of versions that [Record.DetailLevels] returns.
const numDetailLevels = 4

// Forms holds the versions of one bookmark, with its Record at each level of detail from the smallest to the largest.
// The first is nil if the saved state may omit the bookmark.
type Forms [numDetailLevels]*Bookmark

// Only returns Forms that are all b.
func Only(b Bookmark) Forms { return Forms{&b, &b, &b, &b} }

// DetailLevels returns four versions of the record, from the smallest to the largest. They list:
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

// withoutPartialRows returns a copy that lacks the partly delivered rows, and counts their remaining documents
// as omitted.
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

// withoutWholeRows takes a result of withoutPartialRows. It returns a copy that lacks the other rows too, and counts
// their documents as omitted.
func (r Record) withoutWholeRows() Record {
	smaller := r
	smaller.Windows = nil
	smaller.Documents = 0
	smaller.Omitted.LeftOut += r.Documents
	return smaller
}

// withShortFingerprints returns a copy in which the partly delivered rows have truncated fingerprints.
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
