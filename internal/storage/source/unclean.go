package source

import (
	"context"
	"fmt"
	"path"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/glob"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// An object key is "unclean" if it is not a normalized file path: it contains //, /./ or /../, or ends in a slash.
// Object stores don't normalize keys, so data/a and data//a are distinct objects, often with the same rows. But
// format readers, indexes and saved states all treat names as paths. Listings therefore skip unclean keys, like
// hidden files, unless the path names them explicitly. Unlike hidden files, they are reported.

func isUnclean(f File) bool { return f.hasUncleanKey }

// describeUnclean returns a message for the user about the files that are skipped because their keys are not
// normalized paths, such as a//b. It returns "" if there are none.
func describeUnclean(files []File) string {
	unclean := Filter(files, func(f *File) bool { return f.hasUncleanKey })
	if unclean == nil {
		return ""
	}
	cause, advice := DescribeUncleanKey(unclean[0].Name)
	if len(unclean) > 1 {
		cause += fmt.Sprintf(" (%d objects are skipped)", len(unclean))
	}
	return cause + "; " + advice
}

// DescribeUncleanKey says why listings skip the object with the given name, and how to read it.
func DescribeUncleanKey(name string) (cause, advice string) {
	advice = "rename it"
	if dir, base := path.Split(name); !glob.IsUncleanElement(base) {
		advice += ", or specify the directory explicitly, as in " + dir
	}
	return name + " is skipped because its name contains //, /./ or /../, or ends in a slash", advice
}

// dropUnclean removes the files whose keys are not normalized paths, such as a//b. It reports those that may
// contain data to the listing's handler, or else in a warning prefixed with displayPath.
func (l *listing) dropUnclean(ctx context.Context, displayPath string, files []File) []File {
	if !slices.ContainsFunc(files, isUnclean) {
		return files
	}
	listedExts := map[string]bool{} // if b.log was listed, a.log may be data too
	for _, f := range files {
		if !f.Hidden {
			listedExts[path.Ext(f.Name)] = true
		}
	}
	mayBeData := func(f *File) bool {
		return len(listedExts) == 0 || listedExts[path.Ext(f.Name)] || !IsAuxiliary(path.Base(f.Name))
	}
	unclean := Filter(files, func(f *File) bool { return f.hasUncleanKey && mayBeData(f) })
	if l.lost.Unclean != nil {
		l.lost.Unclean(slices.Clone(unclean))
	} else if unclean != nil && !sessionOf(ctx).isRecheck {
		remote.Warnf(ctx, "%s: %s", displayPath, describeUnclean(unclean))
	}
	return slices.DeleteFunc(files, isUnclean)
}
