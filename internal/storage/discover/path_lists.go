package discover

// This file finds the classes of a list of paths, such as the arguments of shardfeed convert. A list has no fixed prefix, and
// may name either the classes of one dataset or several datasets.

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// classesOfList returns the class of each sample of a list of paths, and whether the list could also mean outer, the classes
// of the paths' common parent. A list of files has the classes in outer, like the pattern that a shell has expanded to it.
func (s *search) classesOfList(samples []source.File, outer map[string]class) (classes map[string]class, isAmbiguous bool) {
	byPath, parents := map[string][]source.File{}, map[string]bool{}
	hasParent, listsFiles := true, false
	for _, f := range samples {
		byPath[f.Root], parents[slashpath.Dir(f.Root)] = append(byPath[f.Root], f), true
		hasParent = hasParent && filepath.IsLocal(s.relPath(f)) // the paths of {.,../more} have none
		listsFiles = listsFiles || f.Root == f.Name
	}
	if hasParent && listsFiles {
		return outer, false
	}
	inner, numDatasets := map[string]class{}, 0
	for _, files := range byPath {
		own := classesBelowRoot(files)
		if hasSeveralClasses(own) {
			numDatasets++
		}
		maps.Copy(inner, own)
	}
	switch areSiblings := hasParent && len(parents) == 1; {
	case areSiblings && numDatasets < len(byPath): // cat and dog
		return outer, false
	case numDatasets > 0: // fold_0 and fold_1
		return inner, areSiblings && !maps.Equal(inner, outer)
	}
	for i, name := range folder.ClassesFromPaths(samples) { // disk1/cat and disk2/dog
		inner[samples[i].Name] = class{name, samples[i].Root}
	}
	if hasParent && !hasSeveralClasses(inner) { // cat/images and dog/images
		return outer, false
	}
	return inner, false
}

// classesBelowRoot returns the class that each sample has if only its Root is opened. All samples must have the same Root.
func classesBelowRoot(samples []source.File) map[string]class {
	relPaths := make([]string, len(samples))
	for i, f := range samples {
		relPaths[i] = f.Below()
	}
	classes := map[string]class{}
	for i, rest := range trimCommonDirs(relPaths, nil) {
		classes[samples[i].Name] = classOf(samples[i], rest)
	}
	return classes
}

// classNames returns the sorted names of the classes that the samples have.
func classNames(classes map[string]class) []string {
	names := map[string]bool{}
	for _, c := range classes {
		names[c.name] = true
	}
	delete(names, "")
	return slices.Sorted(maps.Keys(names))
}

func hasSeveralClasses(classes map[string]class) bool { return len(classNames(classes)) > 1 }

func warnAboutListedDatasets(ctx context.Context, classes map[string]class) {
	format.Warn(ctx, fmt.Sprintf("the listed paths are read as several datasets, with classes such as %q; "+
		"if the outer directories are the classes, open their parent, or a quoted pattern such as 'parent/{cat,dog}'", classNames(classes)[0]))
}
