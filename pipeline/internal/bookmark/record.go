package bookmark

import (
	"cmp"
	"slices"
)

// Record lists the input rows whose output has not been delivered to training yet. That output is called pending.
//
// A lane is one of a stream's independent sequences of rows. Its input is the rows of its files, called stored rows,
// which it shuffles one window at a time. Its output is the transformed rows, in chunks called sections.
//
// If the transform changes, output row numbers lose their meaning, but stored rows do not. So the saved state has a
// Record for each current section, which lets the lane resume after a change without repeating documents.
//
// [Record.Sealed] serializes a Record. It must not be modified afterward.
type Record struct {
	Pending   Runs        // the section's undelivered rows, as row numbers of the lane
	Windows   []Selection // the stored rows that the pending rows were made from
	Documents int         // counts the documents of those rows in Windows whose output is all pending
	Omitted   Losses      // the pending documents that Windows doesn't list, and that a change would lose
	// A window can span several sections. Later lists the stored rows that this section leaves over in its last window.
	Later []Selection

	text string // the stored form
}

// Losses counts the documents that a lane has left out.
type Losses struct {
	LeftOut   int // documents that a change has lost, entirely or in part
	TooLong   int // documents that were longer than a packed row
	Uncounted int // the number of times that a change has skipped an unknown number of documents
}

// Plus returns the sum of two counts.
func (a Losses) Plus(b Losses) Losses {
	return Losses{LeftOut: a.LeftOut + b.LeftOut, TooLong: a.TooLong + b.TooLong, Uncounted: a.Uncounted + b.Uncounted}
}

// code writes or reads the stored form: see [coder].
func (r *Record) code(c *coder) {
	c.runs(&r.Pending)
	codeSelections(c, &r.Windows)
	c.fields(&r.Documents, &r.Omitted.LeftOut, &r.Omitted.Uncounted)
	codeSelections(c, &r.Later)
}

// Sealed returns a copy of the record with its stored form computed. The copy must not be changed.
func (r Record) Sealed() *Record {
	r.text = encode(r.code)
	return &r
}

// BlankRecord returns the record of a section whose contents are unknown. It lists no stored rows, so a change
// skips whatever is left of the section and of its window. isWholeWindow says that the section has used up its
// window.
func BlankRecord(pending Runs, isWholeWindow bool) *Record {
	r := Record{Pending: pending}
	isFinished := len(pending) == 0 && isWholeWindow
	if !isFinished {
		r.Omitted.Uncounted = 1
	}
	return r.Sealed()
}

// detailLevels is the number of forms that a record has.
const detailLevels = 4

// Forms returns four versions of the record, from the smallest to the largest, so that a cursor can choose
// one that fits. A smaller version loses more documents if the stream changes. The versions list:
//
//   - minimal: none of the section's stored rows,
//   - onlyWhole: only the stored rows that are entirely pending,
//   - short: also the partially delivered rows, with truncated hashes of their documents,
//   - r itself: everything, with full hashes.
func (r *Record) Forms() []*Record {
	short := r.withShortHashes()
	onlyWhole := r.withoutPartialRows()
	minimal := onlyWhole
	minimal.Windows = nil
	minimal.Documents = 0
	minimal.Omitted.LeftOut += r.Documents
	// withoutPartialRows adds to Omitted for the rows that it removes.
	hasPartialRows := onlyWhole.Omitted != r.Omitted
	if !hasPartialRows { // the last three versions are the same
		return []*Record{minimal.Sealed(), r, r, r}
	}
	return []*Record{minimal.Sealed(), onlyWhole.Sealed(), short.Sealed(), r}
}

// withShortHashes returns an unsealed copy in which the partially delivered rows have truncated hashes.
func (r *Record) withShortHashes() Record {
	short := *r
	short.Windows = nil
	for _, w := range r.Windows {
		w.Partial = slices.Clone(w.Partial)
		for i, u := range w.Partial {
			w.Partial[i] = u.shortened()
		}
		short.Windows = append(short.Windows, w)
	}
	return short
}

// withoutPartialRows returns an unsealed copy that lists only the entirely pending rows. It counts the pending
// documents of the other rows as omitted.
func (r *Record) withoutPartialRows() Record {
	onlyWhole := *r
	onlyWhole.Windows = nil
	for _, w := range r.Windows {
		onlyWhole.Windows = AppendSelection(onlyWhole.Windows, Selection{Spans: w.Spans, Whole: w.Whole})
		onlyWhole.Omitted.LeftOut += w.partialDocuments()
	}
	return onlyWhole
}

// isBetterThan chooses between two records of one section, since ranks that share a lane may save
// different ones. It prefers the more recent record, which has fewer pending rows, and then the more
// detailed one. Either may be nil.
func (r *Record) isBetterThan(other *Record) bool {
	if r == nil || other == nil {
		return r != nil
	}
	return cmp.Or(
		cmp.Compare(r.Pending.Size(), other.Pending.Size()),
		cmp.Compare(r.Omitted.Uncounted, other.Omitted.Uncounted),
		cmp.Compare(r.Omitted.LeftOut, other.Omitted.LeftOut),
		cmp.Compare(len(other.text), len(r.text)), // reversed, since a longer record has more detail
		cmp.Compare(r.text, other.text),           // breaks ties in the same way on all ranks
	) < 0
}

// Progress says how far all ranks together have read a lane.
//
// A step may consist of several batches, so a state can be saved in the middle of one. That whole step then counts
// as delivered. For example, the finished steps used rows 0 to 3, and the step in progress has rows 4, 5 and 7.
// Then Passed is 4, Taken is 6, Ahead has 7, and Reached returns 8.
type Progress struct {
	Passed int   // the finished steps used all rows below this number
	Taken  int   // all rows below this number are delivered, counting the step in progress
	Ahead  []int // the delivered rows beyond Taken
}

// Reached returns the number of the row after the highest delivered one.
func (p Progress) Reached() int {
	if len(p.Ahead) == 0 {
		return p.Taken
	}
	return slices.Max(p.Ahead) + 1
}

// PendingOf returns the undelivered rows of a bookmark's section.
func (p Progress) PendingOf(b Bookmark) Runs {
	deliveredAhead := RunsOf(slices.Clone(p.Ahead))
	return Between(max(b.Before, p.Taken), b.End()).Without(deliveredAhead)
}
