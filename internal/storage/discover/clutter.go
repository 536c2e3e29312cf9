package discover

import (
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// findClutter returns the clutter in the path of f below the dataset's directory.
func (s *search) findClutter(f *source.File) clutter.Match {
	return clutter.Find(strings.TrimPrefix(f.Name, s.base))
}
