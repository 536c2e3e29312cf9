package groups

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/bestfit"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
	"github.com/shardfeed/shardfeed/sampler"
)

// Strategy says how documents become groups. Saved positions rely on the groups, so a change
// needs a new name.
type Strategy string

// The strategies.
const (
	BestFit Strategy = "best_fit" // rows of whole documents; only those longer than a row are split
	Concat  Strategy = "concat"   // all documents end to end, split wherever a row ends
	Buckets Strategy = "buckets"  // batches of documents of similar length, the longest first

	GivenLengths Strategy = "buckets_by_given_lengths" // Buckets for lengths that needn't count tokens
)

// piece is a Piece within a window.
type piece struct{ document, offset uint32 }

// grouping is the groups of a window.
type grouping struct {
	pieces []piece
	ends   []int // of each group in pieces

	tooLong int // see Counts
}

// group makes groups of up to size tokens. first is the number of the first document, for errors.
func (s Strategy) group(lengths []int, size, first int) (grouping, error) {
	switch s {
	case Concat:
		return concat(lengths, size), nil
	case BestFit:
		return bestFit(lengths, size), nil
	}
	if i := slices.IndexFunc(lengths, func(n int) bool { return n > size }); i >= 0 {
		return grouping{}, fault.Optionf("row %d has %d tokens, which exceeds the limit of %d tokens per bucket; "+
			"increase the limit, or truncate rows with Options.MaxLength", first+i, lengths[i], size)
	}
	return buckets(lengths, size), nil
}

// count returns how many rows BestFit or Concat would make, and their tokens, from a histogram:
// documents[n] is the number of documents of length n.
func (s Strategy) count(documents map[int]int, size int) (rows, tokens int) {
	items := make([]int, size+1)
	for n, count := range documents {
		tokens += n * count
		items[size] += n / size * count
		items[n%size] += count
	}
	if s == Concat {
		return (tokens + size - 1) / size, tokens
	}
	return bestfit.Count(items), tokens
}

func concat(lengths []int, size int) (g grouping) {
	free := 0
	for document, n := range lengths {
		for offset := 0; offset < n; {
			if free == 0 {
				free, g.ends = size, append(g.ends, 0)
			}
			g.pieces = append(g.pieces, piece{uint32(document), uint32(offset)})
			g.ends[len(g.ends)-1] = len(g.pieces)
			taken := min(free, n-offset)
			offset, free = offset+taken, free-taken
		}
	}
	return g
}

func bestFit(lengths []int, size int) grouping {
	sorted, ends := longestFirst(lengths, size)
	sorted = sorted[:ends[size-1]] // without empty documents
	rows, rowOf := bestfit.NewRows(size), make([]uint32, 0, len(sorted))
	for short, end := range ends[:size] {
		for len(rowOf) < end {
			rowOf = append(rowOf, uint32(rows.Add(size-short)))
		}
	}
	g := grouping{pieces: make([]piece, len(sorted)), ends: make([]int, rows.Len())}
	for _, row := range rowOf {
		g.ends[row]++
	}
	toStarts(g.ends) // the loop below advances each start to its end
	for i, row := range rowOf {
		g.pieces[g.ends[row]] = sorted[i]
		g.ends[row]++
	}
	return g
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

func buckets(lengths []int, size int) (g grouping) {
	g.pieces, _ = longestFirst(lengths, max(1, slices.Max(lengths)))
	for end := 0; end < len(g.pieces); {
		end = min(len(g.pieces), end+size/max(1, lengths[g.pieces[end].document]))
		g.ends = append(g.ends, end)
	}
	return g
}

// longestFirst splits documents into pieces of up to size tokens, and sorts the pieces by a counting sort.
// Those with size-k tokens end at sorted[ends[k]]. Pieces of equal length are shuffled with a fixed seed,
// since neighbors in the data are often alike.
func longestFirst(lengths []int, size int) (sorted []piece, ends []int) {
	ends = make([]int, size+1)
	for _, n := range lengths {
		for offset := 0; offset < max(1, n); offset += size {
			ends[max(0, size-(n-offset))]++
		}
	}
	sorted = make([]piece, toStarts(ends))
	for document := range (sampler.Distributed{Order: sampler.Shuffled(len(lengths))}).Epoch(0, 0) {
		for offset, n := 0, lengths[document]; offset < max(1, n); offset += size {
			next := &ends[max(0, size-(n-offset))]
			sorted[*next] = piece{uint32(document), uint32(offset)}
			*next++
		}
	}
	return sorted, ends
}

// toStarts replaces each count by the sum of those before it, and returns the sum of all.
func toStarts(counts []int) (sum int) {
	for i, n := range counts {
		counts[i], sum = sum, sum+n
	}
	return sum
}
