package scan

import (
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// DeclaredTypes returns the column types declared in the metadata of the first non-empty file, or nil if the format
// does not declare types.
func (s *Stream) DeclaredTypes() ([]coltype.Type, error) {
	for i := 0; i < len(s.Units) && s.Format.RichTypes; i++ {
		parts, err := s.openUnit(source.WithPeeking(s.ctx), &s.Units[i])
		if err != nil {
			return nil, err
		}
		if len(parts) > 0 && parts[0].Declared != nil {
			return parts[0].Declared()
		}
	}
	return nil, nil
}
