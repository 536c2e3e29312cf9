package discover

import (
	"context"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// findClutter returns the clutter in the path of f below the dataset's directory.
func (s *search) findClutter(f *source.File) clutter.Match {
	return clutter.Find(strings.TrimPrefix(f.Name, s.base))
}

// warnClutter warns if files are read that are clutter, such as the images in a recycle bin.
func (s *search) warnClutter(ctx context.Context, f *format.Format, selected []source.File) {
	if s.isExplicitFileList() {
		return
	}
	isClutter := func(f *source.File) bool {
		kind := s.findClutter(f).Kind
		return kind != "" && kind != clutter.Placeholder // startSearch warns about those
	}
	found := source.Filter(selected, isClutter)
	if found != nil && f.Folder { // metadata files may list other files only
		found = source.Filter(filesThatAddRows(f, selected), isClutter)
	}
	if found != nil {
		s.warnAndRecord(ctx, format.ClutterWarning(found[0].Name, len(found), s.findClutter(&found[0]), false))
	}
}
