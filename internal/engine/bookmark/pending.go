package bookmark

import "cmp"

// PendingInputs lists the input rows whose output training has not yet received, for one chunk of a stream's output.
//
// If a run resumes with a changed stream, such as one with a new transform, output row numbers lose their meaning but
// input rows stay the same. Saving this list lets the run continue without repeating documents. Rows may be omitted to
// keep the checkpoint small; a changed stream then skips their documents.
type PendingInputs struct {
	OutputRows IntSet      // the numbers of the chunk's pending output rows
	Windows    []Selection // for each window, the input rows that those output rows were made from

	Documents int        // the number of documents from the input rows whose output is entirely pending
	Omitted   DropCounts // the pending documents whose input rows are omitted from Windows

	// RestOfWindow lists the input rows of the chunk's last window that are left for later chunks. It has at most one
	// element.
	RestOfWindow []Selection

	encoded string // the serialized form; set only in the results of Encode and Parse
}

// Encode returns a copy of p with its serialized form cached, ready to be saved. The copy must not be modified.
func (p PendingInputs) Encode() *PendingInputs {
	p.encoded = encode(p.writeTo)
	return &p
}

// UnknownPendingInputs returns a placeholder for a chunk whose undelivered output rows, pending, cannot be traced to
// input rows. Resuming from it with a changed stream skips the rest of the chunk and its shuffle window. endsWithWindow
// indicates that the chunk extends to the end of that window.
func UnknownPendingInputs(pending IntSet, endsWithWindow bool) *PendingInputs {
	r := PendingInputs{OutputRows: pending}
	nothingIsLeft := len(pending) == 0 && endsWithWindow
	if !nothingIsLeft {
		r.Omitted.UncountedSkips = 1
	}
	return r.Encode()
}

// isBetterThan reports whether p is more recent or more detailed than other, which another rank saved for the same
// output rows. Ties are broken deterministically, and any non-nil value is better than nil.
func (p *PendingInputs) isBetterThan(other *PendingInputs) bool {
	if p == nil || other == nil {
		return p != nil
	}
	return cmp.Or(
		// Prefer the more recent list, which has fewer pending rows.
		cmp.Compare(p.OutputRows.Size(), other.OutputRows.Size()),
		// Then prefer the more detailed one, which omits fewer documents, or has the longer encoding.
		cmp.Compare(p.Omitted.UncountedSkips, other.Omitted.UncountedSkips),
		cmp.Compare(p.Omitted.Skipped, other.Omitted.Skipped),
		cmp.Compare(len(other.encoded), len(p.encoded)),
		// Break ties in the same way on all ranks.
		cmp.Compare(p.encoded, other.encoded),
	) < 0
}

// DropCounts counts the documents that a stream dropped instead of delivering them to training, by cause.
type DropCounts struct {
	Skipped        int // documents skipped, wholly or partly, when resuming with a changed stream
	TooLong        int // documents longer than a packed row
	UncountedSkips int // the number of times that an unknown number of documents was skipped
}

// Plus returns the field-wise sum of a and b.
func (a DropCounts) Plus(b DropCounts) DropCounts {
	return DropCounts{
		Skipped:        a.Skipped + b.Skipped,
		TooLong:        a.TooLong + b.TooLong,
		UncountedSkips: a.UncountedSkips + b.UncountedSkips,
	}
}
