package bookmark

import (
	"cmp"
	"slices"
)

// Record says what is still to come of a section, in terms that outlast a change of the transform. A
// cursor stores it with the section's bookmark. It doesn't change once it is sealed.
type Record struct {
	Pending   Runs        // the rows of the lane that the section has yet to give
	Windows   []Selection // the stored rows that those are made of
	Documents int         // that the whole rows of windows have given
	Omitted   Losses      // the documents of those rows that windows doesn't name
	// Later has the rows of the section's last window that belong to later sections, if there are any.
	Later []Selection

	text string // the stored form
}

// Losses counts the documents that a lane has left out.
type Losses struct {
	LeftOut   int // because of a change, whole or in part
	TooLong   int // because of their length
	Uncounted int // how often a change has left out an unknown number
}

// Plus returns the sum of two counts.
func (a Losses) Plus(b Losses) Losses {
	return Losses{LeftOut: a.LeftOut + b.LeftOut, TooLong: a.TooLong + b.TooLong, Uncounted: a.Uncounted + b.Uncounted}
}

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

// BlankRecord returns the record of a section whose contents aren't known.
func BlankRecord(pending Runs, isWholeWindow bool) *Record {
	r := Record{Pending: pending}
	if len(pending) > 0 || !isWholeWindow {
		r.Omitted.Uncounted = 1
	}
	return r.Sealed()
}

// details is the number of forms that a record has.
const details = 4

// Forms returns the record in ascending detail, so that a cursor can choose by its size: with no stored
// rows, with the whole rows, with the partial ones and short fingerprints, and as it is.
func (r *Record) Forms() []*Record {
	short, onlyWhole := *r, *r
	short.Windows, onlyWhole.Windows = nil, nil
	for _, w := range r.Windows {
		onlyWhole.Windows = AppendSelection(onlyWhole.Windows, Selection{Spans: w.Spans, Whole: w.Whole})
		onlyWhole.Omitted.LeftOut += w.partialDocuments()
		w.Partial = slices.Clone(w.Partial)
		for i, u := range w.Partial {
			w.Partial[i] = u.shortened()
		}
		short.Windows = append(short.Windows, w)
	}
	least := onlyWhole
	least.Windows, least.Documents = nil, 0
	least.Omitted.LeftOut += r.Documents
	if onlyWhole.Omitted == r.Omitted {
		return []*Record{least.Sealed(), r, r, r}
	}
	return []*Record{least.Sealed(), onlyWhole.Sealed(), short.Sealed(), r}
}

// isBetterThan reports whether a record is more recent than another of the same section, or else more
// detailed. Ranks that share a lane may save different ones. Either may be nil.
func (r *Record) isBetterThan(other *Record) bool {
	if r == nil || other == nil {
		return r != nil
	}
	return cmp.Or(
		cmp.Compare(r.Pending.Size(), other.Pending.Size()),
		cmp.Compare(r.Omitted.Uncounted, other.Omitted.Uncounted),
		cmp.Compare(r.Omitted.LeftOut, other.Omitted.LeftOut),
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

// Reached returns one more than the highest row that is gone.
func (p Progress) Reached() int {
	if len(p.Ahead) == 0 {
		return p.Taken
	}
	return slices.Max(p.Ahead) + 1
}

// PendingOf returns the rows of a section that aren't gone.
func (p Progress) PendingOf(b Bookmark) Runs {
	return RunsOf(slices.Clone(p.Ahead)).Gaps(max(b.Before, p.Taken), b.End())
}
