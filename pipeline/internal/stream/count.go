package stream

import "context"

// Fill returns how many tokens a packed row has, and how much padding. It waits for the row.
func (s *Stream) Fill(ctx context.Context, sample int) (tokens, padding int, err error) {
	pieces, err := s.awaitPieces(ctx, sample)
	for _, c := range pieces {
		tokens += c.length
	}
	return tokens, s.packing.Length - tokens, err
}

// Pass returns the pass of the bookmark's section, and whether that begins within so many rows of its lane,
// or right after them, as for a lane that has given nothing since a change.
func (b Bookmark) Pass(rows int) (pass int, reached bool) { return b.pass, b.before <= rows }
