package discover

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/folder"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// findClutter returns the clutter in the path of f below the dataset's directory.
func (s *search) findClutter(f *source.File) clutter.Match {
	return clutter.Find(strings.TrimPrefix(f.Name, s.base))
}

// noteSkippedClutter records a correction if v0.12.0 read some of the clutter that the listing has skipped, along with
// the selected files of config c.
func (s *search) noteSkippedClutter(ctx context.Context, c config, f *format.Format, selected []source.File) {
	if len(s.clutter) == 0 || f.HasManifest || s.common.Manifests.ByDir[s.files[0].Root] != nil {
		return
	}
	exts := map[string]bool{}
	for _, file := range selected {
		exts[format.Ext(file.Name)] = true
	}
	hasMetadata := f.Folder && folder.HasMetadata(selected)
	readsAnyExt := s.Format.Format != "" && !s.isDir
	wasRead := func(file source.File) bool {
		name, rel := path.Base(file.Name), s.relPath(file)
		wasSkipped := file.Hidden || file.Size == 0 || format.IsAuxiliary(name) || name == "Thumbs.db" || name == "desktop.ini"
		switch {
		case wasSkipped:
			return false
		case hasMetadata:
			return strings.HasPrefix(name, "metadata.") && exts[format.Ext(name)] && s.maySelect(rel, []config{c})
		case f.Folder: // a class of the training split also shifted the labels of the others
			isClass := slices.Contains(splitsInName(rel), "train") && clutter.Find(path.Dir(rel)+"/").IsSkipped()
			return f.HasRows(name) && format.IsMediaFile(name) && (isClass || s.maySelect(rel, []config{c}))
		}
		return (readsAnyExt || exts[format.Ext(name)]) && s.maySelect(rel, []config{c})
	}
	if i := slices.IndexFunc(s.clutter, wasRead); i >= 0 {
		format.NoteCorrection(ctx, fmt.Sprintf("clutter such as %s is no longer read", s.clutter[i].Name))
	}
}
