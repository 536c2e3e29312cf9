package discover

// This file finds the classes of a list of paths, such as the arguments of shardfeed convert. A list has no fixed prefix, and
// may name either the classes of one dataset or several datasets.

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// classesOfList returns the class of each sample of a list of paths, and whether the list could also mean outer, the classes
// of the paths' common parent. training contains the classes of the training split, if that lies elsewhere.
func (s *search) classesOfList(samples []source.File, outer map[string]class, training map[string]bool) (_ map[string]class, isAmbiguous bool) {
	byPath, parents := map[string][]source.File{}, map[string]bool{}
	hasParent, listsDirs := true, false
	for _, f := range samples {
		byPath[f.Root], parents[slashpath.Dir(f.Root)] = append(byPath[f.Root], f), true
		hasParent = hasParent && filepath.IsLocal(s.relPath(f)) // the paths of {.,../more} have none
		listsDirs = listsDirs || f.Root != f.Name
	}
	if hasParent && !listsDirs { // a shell may have expanded a pattern to these files
		return outer, false
	}
	inner, known := map[string]class{}, maps.Clone(training)
	delete(known, "")        // the class of a stray file
	var others []source.File // the samples of the paths that have at most one class
	for _, files := range byPath {
		own := classesBelowRoot(files)
		maps.Copy(inner, own)
		if names := classNames(own); len(names) > 1 {
			for _, name := range names {
				known[name] = true
			}
		} else {
			others = append(others, files...)
		}
	}
	others = slices.DeleteFunc(others, func(f source.File) bool { return hasInAnyForm(known, inner[f.Name].name) })
	areSiblings := hasParent && len(parents) == 1
	if areSiblings && len(others) > 0 { // cat and dog, unlike fold_0 and fold_1
		return outer, false
	}
	for _, f := range others { // disk1/cat and disk2/dog
		if inner[f.Name] = nearestClass(f); strings.Trim(inner[f.Name].name, ".") == "" {
			return classesOfResolvedPaths(samples), false
		}
	}
	return inner, areSiblings && !maps.Equal(inner, outer)
}

// nearestClass returns the first directory below the sample's Root as its class. If there is none, or it has a generic name
// such as images, it takes the nearest directory above.
func nearestClass(sample source.File) class {
	at := len(sample.Name) - len(sample.Below())
	c := classOf(sample, sample.Name[at:])
	for at > 0 && (c.name == "" || isGenericDir(c.name)) {
		at = strings.LastIndexByte(sample.Name[:at-1], '/') + 1
		c = classOf(sample, sample.Name[at:])
	}
	return c
}

// classesOfResolvedPaths returns the classes that the reader finds by itself. Only it can name a directory such as "..".
func classesOfResolvedPaths(samples []source.File) map[string]class {
	classes := map[string]class{}
	for i, name := range folder.ClassesFromPaths(samples) {
		classes[samples[i].Name] = class{name, samples[i].Root}
	}
	return classes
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

func warnAboutListedDatasets(notes note.Sink, classes map[string]class) {
	notes.Warnf("the listed paths are read as several datasets, with classes such as %q; "+
		"if the outer directories are the classes, open their parent, or a quoted pattern such as 'parent/{cat,dog}'", classNames(classes)[0])
}

// checkLabelsOfList returns an error if the path is a list that covers every class of a held-out directory, and its labels
// differ from those of the directory. The user may have chosen these classes in every split. But the list may also be
// the expansion of val/*, which must have the class numbers of the whole training split.
func (s *search) checkLabelsOfList(ctx context.Context, d *Found) error {
	dir := cmp.Or(s.base, ".")
	isListInSplit := source.IsList(s.pattern) && len(listableElement(dir, "/").trainingNames()) > 0
	if !isListInSplit || s.Split == EveryFile || len(d.Classes) == 0 || !s.readsLabels() {
		return nil
	}
	whole, err := Find(ctx, dir, Options{Format: s.Format, SkipBad: s.SkipBad, Unread: func(string) {}, Verifying: true})
	if fault.IsStorageFailure(err) && !errors.Is(err, fs.ErrPermission) {
		return err
	} else if err != nil || whole.Format != d.Format { // the directory cannot be opened in place of the list
		return nil
	}
	listed := classSets{selected: outermostDirs(d.Format.RowFiles(d.Files))}
	hasEveryClass := maps.Equal(listed.selected, outermostDirs(d.Format.RowFiles(whole.Files)))
	if !hasEveryClass || listed.haveSameLabels(d.Classes, whole.Classes) {
		return nil
	}
	return fault.Optionf("shards: %s: the labels are ambiguous, because the list has every class of %s, but another split has other classes; "+
		`to use the same class numbers in all splits, open %[2]s instead; to number only the listed classes, set Options.Split to "*"`,
		redact.Path(s.path), redact.Path(dir))
}
