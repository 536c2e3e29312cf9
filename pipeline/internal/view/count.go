package view

import "context"

// Fill returns the index of the source that has a sample of a set with streams. For a row of a packed
// stream, it also returns the number of its tokens and of its padding.
func (s *Set) Fill(ctx context.Context, sample int) (source, tokens, padding int, err error) {
	if s.parts != nil {
		source = interval(s.first, sample)
		s, sample = s.parts[source], sample-s.first[source]
	}
	if stream := s.Stream(); stream != nil && stream.Packed() {
		tokens, padding, err = stream.Fill(ctx, sample)
	}
	return source, tokens, padding, err
}
