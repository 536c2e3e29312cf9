package view

import "context"

// TokenCounts returns the index of the source that has a sample of a set with streams. For a row of a packed
// stream, it also returns the number of its tokens and of its padding.
func (s *Set) TokenCounts(ctx context.Context, sample int) (source, tokens, padding int, err error) {
	if s.children != nil {
		source = interval(s.childStarts, sample)
		s, sample = s.children[source], sample-s.childStarts[source]
	}
	if stream := s.Stream(); stream != nil && stream.Packed() {
		tokens, padding, err = stream.Fill(ctx, sample)
	}
	return source, tokens, padding, err
}
