package feed

import "github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"

// Photo has the arguments of rows.DecodePhoto.
type Photo struct{ Input, Output Block }

func (s *recipeServer) decodePhoto(p *Photo) error {
	input, err := s.block(p.Input)
	if err != nil {
		return err
	}
	output, err := s.block(p.Output)
	if err != nil {
		return err
	}
	return rows.DecodePhoto(output, input)
}
