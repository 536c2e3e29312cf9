package discover

// This file finds the classes of a list of paths, such as the arguments of shardfeed convert. A list has no fixed prefix, and
// may name either the classes of one dataset or several datasets.

import (
	"context"
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
)

// useClassesOfListedDatasets replaces the outermost directories in classes with the classes that the listed paths have by
// themselves, if the path is a list and each of those directories contains several of them. It also does so for a list such as
// {.,../more}, whose paths have no common parent.
func (s *search) useClassesOfListedDatasets(ctx context.Context, splits splitFiles, classes map[string]class) {
	if !strings.HasPrefix(s.path, "{") || !strings.HasSuffix(s.path, "}") {
		return
	}
	samples := splits.concat(splits.names())
	inner := folder.ClassesFromPaths(samples)
	firstInner, hasSeveral := map[string]string{}, map[string]bool{}
	hasParent := true
	for i, f := range samples {
		outer := classes[f.Name].name
		hasParent = hasParent && outer != ".." && (outer != "" || !strings.HasPrefix(s.relPath(f), "/"))
		if firstInner[outer] == "" {
			firstInner[outer] = inner[i]
		} else if inner[i] != "" && inner[i] != firstInner[outer] {
			hasSeveral[outer] = true
		}
	}
	if hasParent && len(hasSeveral) < max(1, len(firstInner)) {
		return
	}
	format.Warn(ctx, fmt.Sprintf("the listed paths are read as several datasets, with classes such as %q; "+
		"if the outer directories are the classes, open their parent, or a quoted pattern such as 'parent/{cat,dog}'", inner[0]))
	for i, f := range samples {
		classes[f.Name] = class{inner[i], f.Root}
	}
}
