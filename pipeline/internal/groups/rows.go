package groups

// Cut is the tokens of a document that lie in one row.
type Cut struct{ Document, Offset, Length int }

// Rows packs documents with these lengths into rows of size tokens, by BestFit or Concat. It stores
// nothing, and suits documents that are in memory.
func (s Strategy) Rows(lengths []int, size int) [][]Cut {
	g, _ := s.group(lengths, size, 0) // only buckets can fail
	cuts := make([]Cut, len(g.pieces))
	rows := make([][]Cut, len(g.ends))
	first := 0
	for row, end := range g.ends {
		free := size
		for i := first; i < end; i++ {
			document, offset := int(g.pieces[i].document), int(g.pieces[i].offset)
			cuts[i] = Cut{Document: document, Offset: offset, Length: min(free, lengths[document]-offset)}
			free -= cuts[i].Length
		}
		rows[row] = cuts[first:end]
		first = end
	}
	return rows
}
