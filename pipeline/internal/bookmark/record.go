package bookmark

import "cmp"

// Record lists the input rows of a section whose output is pending, meaning that training has not received it yet.
// A section is a chunk of a stream's output rows. Its input rows are read from the files, and shuffled one window at
// a time.
//
// A run may resume with a change, such as a new transform. The numbers of output rows then lose their meaning, but
// input rows stay the same. So a saved state has a Record for each current section, which lets the run continue
// without repeating documents. To stay small, a Record may omit input rows. A change then skips their documents.
type Record struct {
	Pending IntSet      // the numbers of the section's pending output rows
	Windows []Selection // for each window, the input rows that those output rows were made from

	Documents int    // the number of documents from the input rows whose output is entirely pending
	Omitted   Losses // the pending documents whose input rows are omitted from Windows

	// RestOfWindow lists the input rows of the section's last window that are left for later sections. It has at
	// most one element.
	RestOfWindow []Selection

	encoded string // the serialized form; set only in the results of Encoded and Parse
}

// Encoded returns a copy of the record that is ready to be saved. The copy must not be modified.
func (r Record) Encoded() *Record {
	r.encoded = encode(r.writeTo)
	return &r
}

// BlankRecord returns the record of a section whose input rows are unknown, and so are all omitted. A change skips
// whatever is left of the section and its window. endsWithWindow says that no rows of the window follow the section.
func BlankRecord(pending IntSet, endsWithWindow bool) *Record {
	r := Record{Pending: pending}
	nothingIsLeft := len(pending) == 0 && endsWithWindow
	if !nothingIsLeft {
		r.Omitted.UncountedSkips = 1
	}
	return r.Encoded()
}

// isBetterThan reports whether r is preferable to another rank's record of the same section. Either may be nil,
// which is the worst.
func (r *Record) isBetterThan(other *Record) bool {
	if r == nil || other == nil {
		return r != nil
	}
	return cmp.Or(
		// Prefer the more recent record, which has fewer pending rows.
		cmp.Compare(r.Pending.Size(), other.Pending.Size()),
		// Then prefer the more detailed one, which omits fewer documents, or has the longer encoding.
		cmp.Compare(r.Omitted.UncountedSkips, other.Omitted.UncountedSkips),
		cmp.Compare(r.Omitted.LeftOut, other.Omitted.LeftOut),
		cmp.Compare(len(other.encoded), len(r.encoded)),
		// Break ties in the same way on all ranks.
		cmp.Compare(r.encoded, other.encoded),
	) < 0
}

// Losses counts documents that never reach training.
type Losses struct {
	LeftOut        int // the documents that a change has skipped, entirely or in part
	TooLong        int // the documents that were longer than a packed row
	UncountedSkips int // how often a change has skipped an unknown number of documents
}

// Plus returns the sum of two counts.
func (a Losses) Plus(b Losses) Losses {
	return Losses{
		LeftOut:        a.LeftOut + b.LeftOut,
		TooLong:        a.TooLong + b.TooLong,
		UncountedSkips: a.UncountedSkips + b.UncountedSkips,
	}
}
