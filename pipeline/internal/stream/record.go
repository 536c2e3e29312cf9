package stream

import (
	"cmp"
	"slices"
)

// record says what is still to come of a section, in terms that outlast a change of the transform. A
// cursor stores it with the section's bookmark. It doesn't change once it is sealed.
type record struct {
	pending   runs        // the rows of the lane that the section has yet to give
	windows   []selection // the stored rows that those are made of
	documents int         // that the whole rows of windows have given
	omitted   losses      // the documents of those rows that windows doesn't name
	// later has the rows of the section's last window that belong to later sections, if there are any.
	later []selection

	text string // the stored form
}

// losses counts the documents that a lane has left out.
type losses struct {
	leftOut   int // because of a change, whole or in part
	tooLong   int // because of their length
	uncounted int // how often a change has left out an unknown number
}

func (a losses) plus(b losses) losses {
	return losses{leftOut: a.leftOut + b.leftOut, tooLong: a.tooLong + b.tooLong, uncounted: a.uncounted + b.uncounted}
}

func (r *record) code(c *coder) {
	c.runs(&r.pending)
	codeSelections(c, &r.windows)
	c.fields(&r.documents, &r.omitted.leftOut, &r.omitted.uncounted)
	codeSelections(c, &r.later)
}

func (r record) sealed() *record {
	r.text = encode(r.code)
	return &r
}

// blankRecord returns the record of a section whose contents aren't known.
func blankRecord(pending runs, isWholeWindow bool) *record {
	r := record{pending: pending}
	if len(pending) > 0 || !isWholeWindow {
		r.omitted.uncounted = 1
	}
	return r.sealed()
}

// details is the number of forms that a record has.
const details = 4

// forms returns the record in ascending detail, so that a cursor can choose by its size: with no stored
// rows, with the whole rows, with the partial ones and short fingerprints, and as it is.
func (r *record) forms() []*record {
	short, onlyWhole := *r, *r
	short.windows, onlyWhole.windows = nil, nil
	for _, w := range r.windows {
		onlyWhole.windows = appendSelection(onlyWhole.windows, selection{spans: w.spans, whole: w.whole})
		onlyWhole.omitted.leftOut += w.partialDocuments()
		w.partial = slices.Clone(w.partial)
		for i, u := range w.partial {
			w.partial[i] = u.shortened()
		}
		short.windows = append(short.windows, w)
	}
	least := onlyWhole
	least.windows, least.documents = nil, 0
	least.omitted.leftOut += r.documents
	if onlyWhole.omitted == r.omitted {
		return []*record{least.sealed(), r, r, r}
	}
	return []*record{least.sealed(), onlyWhole.sealed(), short.sealed(), r}
}

// isBetterThan reports whether a record is more recent than another of the same section, or else more
// detailed. Ranks that share a lane may save different ones. Either may be nil.
func (r *record) isBetterThan(other *record) bool {
	if r == nil || other == nil {
		return r != nil
	}
	return cmp.Or(
		cmp.Compare(r.pending.size(), other.pending.size()),
		cmp.Compare(r.omitted.uncounted, other.omitted.uncounted),
		cmp.Compare(r.omitted.leftOut, other.omitted.leftOut),
		cmp.Compare(len(other.text), len(r.text)),
		cmp.Compare(r.text, other.text),
	) < 0
}

// Progress says which rows of a lane all ranks together have had before a step.
type Progress struct {
	Passed int // see Start
	// Taken and Ahead say exactly which rows are gone: those below Taken, and those in Ahead. If some
	// batches of the step have come, they include the whole step.
	Taken int
	Ahead []int
}

// reached returns one more than the highest row that is gone.
func (p Progress) reached() int {
	if len(p.Ahead) == 0 {
		return p.Taken
	}
	return slices.Max(p.Ahead) + 1
}

// pendingOf returns the rows of a section that aren't gone.
func (p Progress) pendingOf(b Bookmark) runs {
	return runsOf(slices.Clone(p.Ahead)).gaps(max(b.before, p.Taken), b.end())
}

// recordsOf returns the forms of the record that a cursor stores with a bookmark, or nil if it has none. The
// caller holds the lane's mutex.
//
// A lane that hasn't made the section since it resumed passes on the record that it has loaded. That is out
// of date if rows have gone since. If another rank has delivered them, it saves a better record. If they
// were skipped, the record still tells what was delivered. But if some rank or step is missing from
// the cursor that was loaded, neither may hold, and the old record would repeat documents.
func (l *lane) recordsOf(b Bookmark, at Progress) []*record {
	if b.isJump() || b.until == (fileRow{}) {
		return nil
	}
	pending := at.pendingOf(b)
	switch {
	case b.contents != nil:
		return b.contents.recordsOf(pending)
	case b.record != nil && (l.order.complete.Load() || slices.Equal(b.record.pending, pending)):
		return b.record.forms()
	}
	return blankRecord(pending, l.stream.packsWholeWindows()).forms()
}
