package source

import (
	"context"
	"fmt"
	"path"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/glob"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// A key is unclean if no file system could have it: it has //, /./ or /../, or ends in a slash. Stores
// keep such keys as they are, so data/a and data//a are two objects, and often two copies of the same
// rows. Formats, indexes and saved positions all take names for paths. So a listing leaves out unclean
// keys unless the path spells them out, as it does with hidden files, but it warns of them.

func isUnclean(f File) bool { return f.unclean }

// describeUnclean says which of the files are left out as unclean, and what to do. It returns "" if
// there are none.
func describeUnclean(files []File) string {
	unclean := Filter(files, func(f *File) bool { return f.unclean })
	if unclean == nil {
		return ""
	}
	name := unclean[0].Name
	text := name + " is skipped because its name contains //, /./ or /../, or ends in a slash; rename it"
	if len(unclean) > 1 {
		text = fmt.Sprintf("%d objects are skipped, such as %s, because their names contain //, /./ or /../, "+
			"or end in a slash; rename them", len(unclean), name)
	}
	if dir, base := path.Split(name); !glob.IsUncleanElement(base) {
		text += ", or specify the directory explicitly, as in " + dir
	}
	return text
}

// withoutUnclean removes the unclean files from the listing of a path, with a warning if they may be data.
func withoutUnclean(ctx context.Context, shown string, files []File) []File {
	if !slices.ContainsFunc(files, isUnclean) {
		return files
	}
	listedExts := map[string]bool{} // a.log may be data beside b.log
	for _, f := range files {
		if !f.Hidden {
			listedExts[path.Ext(f.Name)] = true
		}
	}
	mayBeData := func(f *File) bool {
		return len(listedExts) == 0 || listedExts[path.Ext(f.Name)] || !IsAuxiliary(path.Base(f.Name))
	}
	if text := describeUnclean(Filter(files, mayBeData)); text != "" {
		remote.Warnf(ctx, "%s: %s", shown, text)
	}
	return slices.DeleteFunc(files, isUnclean)
}
