package groups

// Segment is the part of a document that lies in one packed row: Length tokens, starting at Offset.
type Segment struct{ Document, Offset, Length int }

// Rows packs documents with the given lengths into rows of size tokens, and returns the segments of each row.
// s must be BestFit or Concat. Unlike a [Plan], it caches nothing, and is meant for documents that are in
// memory.
func (s Strategy) Rows(lengths []int, size int) [][]Segment {
	// g.pieces lists the segments of all rows, and g.ends says where each row ends in that list. A piece has no
	// length: it extends to the end of its document or of its row, whichever comes first.
	g, _ := s.group(lengths, size, 0) // this fails only for the Buckets strategy
	segments := make([]Segment, len(g.pieces))
	rows := make([][]Segment, len(g.ends))
	first := 0
	for row, end := range g.ends {
		free := size
		for i := first; i < end; i++ {
			document, offset := int(g.pieces[i].document), int(g.pieces[i].offset)
			segments[i] = Segment{Document: document, Offset: offset, Length: min(free, lengths[document]-offset)}
			free -= segments[i].Length
		}
		rows[row] = segments[first:end]
		first = end
	}
	return rows
}
