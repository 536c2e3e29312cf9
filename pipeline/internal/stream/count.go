package stream

import "context"

// TokenCounts returns how many tokens a packed row has, and how much padding. It waits for the row.
func (s *Stream) TokenCounts(ctx context.Context, sample int) (tokens, padding int, err error) {
	pieces, err := s.awaitPieces(ctx, sample)
	for _, p := range pieces {
		tokens += p.length
	}
	return tokens, s.packing.Length - tokens, err
}

// Pass returns the pass of the bookmark's section, and whether a lane that has given so many rows
// has reached it. A section that begins with the next row counts as reached, as after a jump.
func (b Bookmark) Pass(rows int) (pass int, reached bool) { return b.pass, b.before <= rows }
