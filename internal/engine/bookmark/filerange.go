package bookmark

// FileRange describes a range of input rows in consecutive files of a stream.
//
// Normally it covers all files that one lane (parallel reader) reads in one pass. Narrower ranges occur only in a
// [Backlog], which lists the rows left unread when a run resumes with a changed stream.
type FileRange struct {
	// These identify a list of files: those that lane Lane reads in pass Pass, when the stream has Lanes lanes.
	// After a change of the number of lanes, they refer to one of the old lanes.
	Lanes, Lane, Pass int

	From    FileRow // the first row of the range
	EndFile int     // the index of the file after the range

	// Partition restricts the range to a fraction of its rows, if several lanes divide a file.
	Partition RowPartition

	// Windows, if set, restricts the range to selected rows of the shuffle windows that the change interrupted.
	Windows []Selection
	// PackedLength is the packed row length before the change. It determined the size of those windows.
	PackedLength int
}

// SelectsRows reports whether the range is restricted to the rows in r.Windows.
func (r FileRange) SelectsRows() bool { return r.Windows != nil }

// SelectionEnd returns the input row just past the last shuffle window in r.Windows, which must not be empty.
func (r FileRange) SelectionEnd() FileRow { return r.Windows[len(r.Windows)-1].End() }

// RowPartition selects a pseudorandom subset of a file's rows, so that several readers can split one file. Each row has
// a 32-bit hash, and a partition contains the rows whose hashes fall in an interval.
//
// The zero value contains all rows. RowPartition{Above: 1 << 31} contains about half of them.
type RowPartition struct {
	Below int // the number of hash values below the interval
	Above int // the number of hash values above the interval
}

// NumRowHashes is the number of possible values of the 32-bit hash that assigns a row to a partition.
const NumRowHashes = 1 << 32

// Contains reports whether a row with the given hash belongs to the partition.
func (p RowPartition) Contains(hash int) bool { return p.Below <= hash && hash < NumRowHashes-p.Above }

// IsAll reports whether the partition contains every row of the file.
func (p RowPartition) IsAll() bool { return p == RowPartition{} }
