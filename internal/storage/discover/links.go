package discover

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// addBrokenLinks appends to d.Lost the broken symbolic links that would have been read. It returns an error for any
// link that cannot be counted as a single bad row. Only a sample in an ImageFolder-style dataset or a data file of a
// stream can be counted that way.
func (s *search) addBrokenLinks(d *Found, f *format.Format) error {
	if len(s.brokenLinks) == 0 {
		return nil
	}
	slices.SortFunc(s.brokenLinks, func(a, b Lost) int { return strings.Compare(a.Name, b.Name) })
	listed, read := parentDirs(s.files), parentDirs(d.Files)
	hasMetadata := f.Folder && folder.HasMetadata(d.Files)
	for _, link := range slices.CompactFunc(s.brokenLinks, func(a, b Lost) bool { return a.Name == b.Name }) {
		isOneRow := format.IsMediaFile(link.Name)
		if !f.Folder {
			isSibling := func(other source.File) bool { return format.Ext(other.Name) == format.Ext(link.Name) }
			isOneRow = s.Streaming && slices.ContainsFunc(d.Files, isSibling)
		}
		switch dir := slashpath.Dir(link.Name); {
		case isOneRow && hasMetadata: // the metadata row that refers to the link is skipped instead
		case !isOneRow || !listed[dir]: // losing a whole class would shift the labels of other classes
			return fmt.Errorf("shards: %w; restore its target, or remove the link", link.Err)
		case read[dir]:
			d.Lost = append(d.Lost, link)
		}
	}
	return nil
}

func parentDirs(files []source.File) map[string]bool {
	dirs := map[string]bool{}
	for _, f := range files {
		dirs[slashpath.Dir(f.Name)] = true
	}
	return dirs
}
