package groups

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/bestfit"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
	"github.com/shardfeed/shardfeed/sampler"
)

// Strategy is an algorithm that divides documents into groups. A group is a packed row, or a bucket of rows
// with similar lengths. Saved states depend on the exact groups, so a changed algorithm needs a new name.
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

// grouping is the result of a strategy: the pieces of all groups, one group after another.
type grouping struct {
	pieces []piece
	ends   []int // the index in pieces at which each group ends

	tooLong int // the number of documents that were dropped for their length
}

// piecesOf returns the pieces of one group.
func (g grouping) piecesOf(group int) []piece {
	first := 0
	if group > 0 {
		first = g.ends[group-1]
	}
	return g.pieces[first:g.ends[group]]
}

// group makes groups of up to size tokens. first is the number of the first document, for errors.
func (s Strategy) group(lengths []int, size, first int) (grouping, error) {
	switch s {
	case Concat:
		return concat(lengths, size), nil
	case BestFit:
		return bestFit(lengths, size), nil
	}
	// The strategy is Buckets, which cannot split documents.
	if i := slices.IndexFunc(lengths, func(n int) bool { return n > size }); i >= 0 {
		return grouping{}, fault.Optionf("row %d has %d tokens, which exceeds the limit of %d tokens per bucket; "+
			"increase the limit, or truncate rows with Options.MaxLength", first+i, lengths[i], size)
	}
	return buckets(lengths, size), nil
}

// count returns how many rows BestFit or Concat would make, and their tokens, from a histogram:
// documents[n] is the number of documents of length n.
func (s Strategy) count(documents map[int]int, size int) (rows, tokens int) {
	items := make([]int, size+1) // the number of pieces of each length, after splitting long documents
	for n, count := range documents {
		tokens += n * count
		items[size] += n / size * count // the pieces that fill a row
		items[n%size] += count          // the remainders
	}
	if s == Concat {
		return (tokens + size - 1) / size, tokens
	}
	return bestfit.Count(items), tokens
}

// concat implements the Concat strategy.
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

// bestFit implements the BestFit strategy, which is best-fit-decreasing bin packing.
func bestFit(lengths []int, size int) grouping {
	// Split and sort the documents. lengthEnds has an entry for each piece length, from size down to 0.
	sorted, lengthEnds := longestFirst(lengths, size)
	// endOf returns the index in sorted at which the pieces of a length end.
	endOf := func(length int) int { return lengthEnds[size-length] }
	sorted = sorted[:endOf(1)] // drop the empty documents, which come last

	// Assign each piece to a row.
	rows := bestfit.NewRows(size)
	rowOf := make([]uint32, 0, len(sorted)) // rowOf[i] is the row of sorted[i]
	for length := size; length >= 1; length-- {
		numPieces := endOf(length) - len(rowOf) // rowOf already covers all longer pieces
		for range numPieces {
			row := rows.Add(length) // the fullest row that has enough space, or a new one
			rowOf = append(rowOf, uint32(row))
		}
	}

	// Order the pieces by row, with a counting sort.
	next := make([]int, rows.Len())
	for _, row := range rowOf {
		next[row]++
	}
	toStarts(next) // next is now the next free index for each row
	pieces := make([]piece, len(sorted))
	for i, row := range rowOf {
		pieces[next[row]] = sorted[i]
		next[row]++
	}
	return grouping{pieces: pieces, ends: next} // each index has advanced to the end of its row
}

// paddedLengths returns the lengths that count against the size of a bucket: see
// shards.Options.PadMultiple. first is the number of the first document, for errors.
func (c Config) paddedLengths(lengths []int, first int) ([]int, error) {
	if c.Strategy != Buckets || c.Options.PadMultiple <= 1 {
		return lengths, nil
	}
	padded := make([]int, len(lengths))
	for i, n := range lengths {
		padded[i] = padding.Length(n, c.Options.PadMultiple)
		if padded[i] > c.Size {
			return nil, fault.Optionf("pipeline: %s: row %d has %d tokens (%d after padding to Options.PadMultiple), "+
				"which exceeds the limit of %d tokens per bucket; increase the limit, or truncate rows with Options.MaxLength",
				c.Name, first+i, n, padded[i], c.Size)
		}
	}
	return padded, nil
}

// buckets implements the Buckets strategy. A bucket's first row is its longest, and determines how many rows fit.
func buckets(lengths []int, size int) (g grouping) {
	maxLength := max(1, slices.Max(lengths)) // with this size, no document is split
	g.pieces, _ = longestFirst(lengths, maxLength)
	for first := 0; first < len(g.pieces); {
		longest := max(1, lengths[g.pieces[first].document])
		rowsThatFit := size / longest
		end := min(len(g.pieces), first+rowsThatFit)
		g.ends = append(g.ends, end)
		first = end
	}
	return g
}

// longestFirst splits documents into pieces of up to size tokens, and sorts the pieces from longest to
// shortest. Pieces of equal length are shuffled with a fixed seed, since neighbors in the data are often
// similar.
//
// It is a counting sort by shortfall, which is size minus the length of a piece. ends[k] is the index in
// sorted at which the pieces with shortfall k end. An empty document counts as one empty piece.
//
// For example, with size 3, documents of 4 and 3 tokens become pieces of 3, 3 and 1 tokens, and ends is 2, 2, 3, 3.
func longestFirst(lengths []int, size int) (sorted []piece, ends []int) {
	next := make([]int, size+1)
	for _, n := range lengths {
		for offset := 0; offset < max(1, n); offset += size {
			shortfall := max(0, size-(n-offset))
			next[shortfall]++
		}
	}
	total := toStarts(next) // next is now the next free index for each shortfall
	sorted = make([]piece, total)
	shuffled := sampler.Distributed{Order: sampler.Shuffled(len(lengths))}
	for document := range shuffled.Epoch(0, 0) {
		n := lengths[document]
		for offset := 0; offset < max(1, n); offset += size {
			shortfall := max(0, size-(n-offset))
			sorted[next[shortfall]] = piece{uint32(document), uint32(offset)}
			next[shortfall]++
		}
	}
	return sorted, next
}

// toStarts replaces each count by the sum of those before it, and returns the sum of all.
func toStarts(counts []int) (sum int) {
	for i, n := range counts {
		counts[i] = sum
		sum += n
	}
	return sum
}
