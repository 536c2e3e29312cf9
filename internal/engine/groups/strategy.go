package groups

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/bestfit"
)

// Strategy is an algorithm that divides documents into groups. A group is a packed row, or a bucket (a batch of
// documents with similar lengths). Saved states depend on the exact groups, so a changed algorithm needs a new name.
type Strategy string

// The strategies.
const (
	BestFit Strategy = "best_fit" // rows of whole documents; only those longer than a row are split
	Concat  Strategy = "concat"   // all documents end to end, split wherever a row ends
	Buckets Strategy = "buckets"  // batches of documents of similar length, the longest first

	GivenLengths Strategy = "buckets_by_given_lengths" // like Buckets, but with lengths that the user supplies
)

// piece is a part of a document: the document's index in the list of lengths, and the first token of the part.
type piece struct{ document, offset uint32 }

// A grouping assigns documents, or pieces of them, to groups. A group is a packed row or a batch.
type grouping struct {
	pieces []piece
	ends   []int // the index in pieces at which each group ends

	tooLong int // the number of documents that were dropped for their length
}

// piecesOf returns the document pieces that make up the packed row or batch with the given index.
func (g grouping) piecesOf(group int) []piece {
	first := 0
	if group > 0 {
		first = g.ends[group-1]
	}
	return g.pieces[first:g.ends[group]]
}

// group arranges documents with the given lengths into packed rows or batches of at most size tokens. firstDoc is the
// dataset index that corresponds to lengths[0], for error messages.
func (s Strategy) group(lengths []int, size, firstDoc int) (grouping, error) {
	switch s {
	case Concat:
		return concat(lengths, size), nil
	case BestFit:
		return bestFit(lengths, size), nil
	}
	// The strategy is Buckets, which cannot split documents. (GivenLengths has its own code, in given.go.)
	if i := slices.IndexFunc(lengths, func(n int) bool { return n > size }); i >= 0 {
		return grouping{}, fault.Optionf("row %d has %d tokens, which exceeds the limit of %d tokens per bucket; "+
			"increase the limit, or truncate rows with Options.MaxLength", firstDoc+i, lengths[i], size)
	}
	return bucketByTokens(lengths, size), nil
}

// countPacked returns the number of rows and tokens that result from packing documents into rows of size tokens.
// histogram maps each length to its number of documents. s must be BestFit or Concat.
func (s Strategy) countPacked(histogram map[int]int, size int) (rows, tokens int) {
	piecesOfLength := make([]int, size+1) // the histogram after splitting long documents
	for length, documents := range histogram {
		tokens += length * documents
		fullRows, remainder := length/size, length%size
		piecesOfLength[size] += fullRows * documents
		piecesOfLength[remainder] += documents // bestfit.Count ignores the pieces of length 0
	}
	if s == Concat {
		return (tokens + size - 1) / size, tokens
	}
	return bestfit.Count(piecesOfLength), tokens
}

// concat packs documents end to end into rows of size tokens, splitting a document wherever a row fills up.
func concat(lengths []int, size int) (g grouping) {
	free := 0 // the space left in the current row
	for document, n := range lengths {
		for offset := 0; offset < n; {
			if free == 0 {
				g.ends = append(g.ends, 0) // start a new row
				free = size
			}
			g.pieces = append(g.pieces, piece{uint32(document), uint32(offset)})
			g.ends[len(g.ends)-1] = len(g.pieces)
			taken := min(free, n-offset)
			offset += taken
			free -= taken
		}
	}
	return g
}

// bestFit packs documents into rows of size tokens, using best-fit-decreasing bin packing.
func bestFit(lengths []int, size int) grouping {
	// Split the long documents, and sort the pieces, longest first. This is a counting sort whose key is size minus the
	// piece's length, so byLength.count(size-n) is the number of pieces of length n.
	byLength := splitAndSort(lengths, size)

	// Assign each piece to a row. Empty documents come last, and get no row.
	rows := bestfit.NewRows(size)
	rowOf := make([]uint32, 0, len(byLength.pieces)) // rowOf[i] is the row of byLength.pieces[i]
	for length := size; length >= 1; length-- {
		piecesOfLength := byLength.count(size - length)
		for range piecesOfLength {
			row := rows.Add(length) // the fullest row that has enough space, or a new one
			rowOf = append(rowOf, uint32(row))
		}
	}

	// Sort the pieces again, with the row as the key.
	piecesPerRow := make([]int, rows.Len())
	for _, row := range rowOf {
		piecesPerRow[row]++
	}
	byRow := newCountingSort(piecesPerRow)
	for i, row := range rowOf {
		byRow.add(int(row), byLength.pieces[i])
	}
	return grouping{pieces: byRow.pieces, ends: byRow.ends}
}

// bucketByTokens sorts documents by decreasing length, and divides them into batches of at most size tokens. That
// limit includes padding every document to the longest in its batch.
func bucketByTokens(lengths []int, size int) (g grouping) {
	maxLength := max(1, slices.Max(lengths)) // with this size, no document is split
	g.pieces = splitAndSort(lengths, maxLength).pieces
	for first := 0; first < len(g.pieces); {
		longest := max(1, lengths[g.pieces[first].document])
		documentsThatFit := size / longest
		end := min(len(g.pieces), first+documentsThatFit)
		g.ends = append(g.ends, end)
		first = end
	}
	return g
}
