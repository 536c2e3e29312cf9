package source

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/glob"
)

// ListMembers returns what [ListAll] would return for the directory root, if it contained an archive's members. Their
// names must be sorted and begin with root, and each Tag must be a checksum of the contents. [Open] calls read for them.
//
// The directories that contain all members for which isSample returns true only wrap the data, so they are never hidden.
func ListMembers(root string, members []File, isSample func(name string) bool, read func(context.Context, File) ([]byte, error)) []File {
	wrapper := findWrapper(root, members, isSample)
	l, files := &listing{readMember: read}, make([]File, 0, len(members))
	for _, f := range members {
		rel, isWrapped := strings.CutPrefix(f.Name, wrapper)
		if !isWrapped {
			rel = f.Name[len(root)+1:]
		}
		f.Root, f.listing, f.Hidden = root, l, IsHidden(rel)
		if !f.Hidden || (glob.Pattern{}).Hides(rel) {
			files = append(files, f)
		}
	}
	files, _ = dropClutter(files, []string{root})
	return files
}

// findWrapper returns the deepest directory that contains all samples, ignoring those that no listing includes. The
// result ends in a slash.
func findWrapper(root string, members []File, isSample func(name string) bool) string {
	wrapper := ""
	for _, f := range members {
		if wrapper != "" && strings.HasPrefix(f.Name, wrapper) || !isSample(f.Name) {
			continue
		}
		rel := f.Name[len(root)+1:]
		if IsHidden(rel) && !(glob.Pattern{}).Hides(rel) || clutter.Find(rel).IsSkipped() {
			continue
		}
		wrapper = slashpath.CommonDir([]string{cmp.Or(wrapper, f.Name), f.Name})
	}
	return cmp.Or(wrapper, root+"/")
}

// IsMember reports whether f comes from [ListMembers].
func (f *File) IsMember() bool { return f.listing != nil && f.listing.readMember != nil }

func (f File) openMember(ctx context.Context) (Reader, error) {
	content, err := f.listing.readMember(ctx, f)
	if err != nil {
		return nil, err
	}
	return struct {
		io.ReaderAt
		io.Closer
	}{bytes.NewReader(content), io.NopCloser(nil)}, nil
}

// noSiblingError is the result of [Sibling] for a member. The listing already contains every member that matters.
func (f File) noSiblingError(name string) error {
	return fmt.Errorf("%s beside %s: %w", name, f.Name, fs.ErrNotExist)
}
