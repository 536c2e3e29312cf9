package bookmark

// FileRange describes input rows that a lane (one of a stream's parallel readers) reads in sequence. They lie in
// consecutive files of one pass, which is one reading of the files that are assigned to a lane.
//
// A regular pass is a single FileRange with all rows of those files. The other fields matter only in a [Backlog],
// which lists the rows that are left over when a run resumes with a change.
type FileRange struct {
	// These identify a list of files: those that lane Lane reads in pass Pass, when the stream has Lanes lanes.
	// After a change of the number of lanes, they refer to one of the old lanes.
	Lanes, Lane, Pass int

	From    FileRow // the first row of the range
	EndFile int     // the index of the file after the range

	// Share restricts the range to a fraction of its rows, if several lanes divide a file.
	Share Share

	// Windows, if set, restricts the range to selected rows of the shuffle windows that the change interrupted.
	Windows []Selection
	// PackedLength is the packed row length before the change. It determined the size of those windows.
	PackedLength int
}

// SelectsRows reports whether the range is restricted to the rows in r.Windows.
func (r FileRange) SelectsRows() bool { return r.Windows != nil }

// SelectionEnd returns the row after the last window in r.Windows, which must not be empty.
func (r FileRange) SelectionEnd() FileRow { return r.Windows[len(r.Windows)-1].End() }

// Share is one lane's part of a file that several lanes divide. Each row gets a pseudorandom 32-bit number, and a
// share excludes the rows with the lowest and the highest numbers.
//
// So the zero Share contains all rows, and Share{Above: 1 << 31} contains about half of them.
type Share struct {
	Below int // how many of the lowest numbers are excluded
	Above int // how many of the highest numbers are excluded
}

// ShareNumbers is how many different numbers a row can get.
const ShareNumbers = 1 << 32

// Has reports whether the row with this number belongs to the share.
func (s Share) Has(hash int) bool { return s.Below <= hash && hash < ShareNumbers-s.Above }

// IsAll reports whether the share contains all rows of the file.
func (s Share) IsAll() bool { return s == Share{} }
