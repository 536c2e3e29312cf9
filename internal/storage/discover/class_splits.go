package discover

// This file handles held-out directories that lie among the class directories of an image, audio or video folder.

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// dirsOf returns the directories of relPaths, each with a final slash, without adjacent duplicates.
func dirsOf(relPaths []string) (dirs []string) {
	dirOf := format.MemoizeByDir(func(dir string) string { return dir })
	for _, rel := range relPaths {
		if dir := dirOf(rel); dirs == nil || dir != dirs[len(dirs)-1] {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// splitOfDir returns the split that a directory's name suggests, or "" if it suggests none or several.
func splitOfDir(name string) string {
	switch splits := splitsInName(name); {
	case len(splits) == 1:
		return splits[0]
	case splitname.Denoted(name) != "":
		return splitname.Denoted(name)
	case splitname.IsHeldOut(name):
		return name // such as holdout
	}
	return ""
}

// classLevel describes the outermost directories in which samples differ. They are classes, splits or a mix of both.
type classLevel struct {
	parent  string              // the directory that contains all samples
	subdirs map[string][]string // the subdirectories of each directory in parent
	names   []string            // the keys of subdirs, in the order of the listing
}

func newClassLevel(dirs []string) classLevel {
	l := classLevel{parent: slashpath.CommonDir(dirs), subdirs: map[string][]string{}}
	for _, dir := range dirs {
		name, rest, ok := strings.Cut(dir[len(l.parent):], "/")
		if !ok {
			continue
		}
		inner, seen := l.subdirs[name]
		if !seen {
			l.names = append(l.names, name)
		}
		if sub, _, ok := strings.Cut(rest, "/"); ok && (inner == nil || inner[len(inner)-1] != sub) {
			inner = append(inner, sub)
		}
		l.subdirs[name] = inner
	}
	return l
}

// repeatsClasses reports whether the directory name has a subdirectory that is named like one of its siblings, as val/cat
// is named like cat.
func (l classLevel) repeatsClasses(name string) bool {
	return slices.ContainsFunc(l.subdirs[name], func(sub string) bool {
		_, isSibling := l.subdirs[sub]
		return isSibling && sub != name
	})
}

// guessSplitsBesideClasses recognizes val/cat beside cat as a validation split, and the other samples as the training
// split. relPaths lists the samples, and g is their division by keywords alone.
func guessSplitsBesideClasses(g splitGuess, relPaths []string) (better splitGuess, ok bool) {
	if g.unassigned == nil {
		return g, false
	}
	level := newClassLevel(dirsOf(relPaths))
	splitOf, isClass := map[string]string{}, map[string]bool{}
	for _, name := range level.names {
		if !level.repeatsClasses(name) {
			continue
		}
		if split := splitOfDir(name); split != "" {
			splitOf[name] = split
			for _, sub := range level.subdirs[name] {
				isClass[sub] = true
			}
		}
	}
	if len(splitOf) == 0 {
		return g, false
	}
	for _, name := range level.names {
		isTrainingSplit := splitOf[name] == "train" || splitname.Denoted(name) == "train" && !isClass[name] && level.subdirs[name] != nil
		if isTrainingSplit {
			return g, false
		}
		if !isClass[name] && splitname.IsHeldOut(name) { // an unlabeled test/ beside val/cat
			splitOf[name] = splitOfDir(name)
		}
	}
	return newGuess(func(rel string) ([]string, string) {
		name, _, isDir := strings.Cut(strings.TrimPrefix(rel, level.parent), "/")
		if split := splitOf[name]; isDir && split != "" {
			return []string{split}, name
		}
		return []string{"train"}, name
	}, relPaths), true
}

// nonClassWords occur in the names of directories that accompany a training split, and are no classes.
var nonClassWords = strings.Fields("query gallery probe unlabeled unlabelled unsup unsupervised extra pred predict prediction predictions " +
	"inference submission public private mask masks label labels annotation annotations gt sample samples example examples")

func hasNonClassWord(name string) bool {
	return slices.ContainsFunc(splitname.Words(name), func(word string) bool { return slices.Contains(nonClassWords, word) })
}

// mayOmitClasses reports whether the only split of g may be the class train with its samples in subdirectories, so that
// the directories beside it are the other classes. relPaths lists the samples.
func mayOmitClasses(g splitGuess, relPaths []string) bool {
	if !slices.Equal(g.names, []string{"train"}) || g.unassigned == nil {
		return false
	}
	level := newClassLevel(dirsOf(relPaths))
	var inTraining []string
	others := 0
	for _, name := range level.names {
		if splitname.Has(name, "train") {
			inTraining = append(inTraining, level.subdirs[name]...)
		} else if !hasNonClassWord(name) && !hasOnlyGenericWords(name) && !saysHoldout(name) {
			others++
		}
	}
	lacksClasses := len(inTraining) == 1 && splitname.Topic(inTraining[0]) != ""
	return inTraining != nil && (others > 1 || others == 1 && lacksClasses)
}

// isRetrievalDataset reports whether the directories are a training split with the queries and the gallery that evaluate
// it, as in re-identification datasets.
func (l classLevel) isRetrievalDataset() bool {
	has := func(word string) bool {
		return slices.ContainsFunc(l.names, func(name string) bool { return splitname.Topic(name) == word })
	}
	return has("gallery") && (has("query") || has("probe"))
}

// listClassesBeside returns the training split if e is a directory such as val that lies among the training
// classes. To avoid listing an unrelated parent, it first checks that class, which e contains, also exists there.
func (e pathElement) listClassesBeside(ctx context.Context, f *format.Format, class string) ([]siblingSplit, error) {
	parent, name := e.parent, e.name
	if splitOfDir(name) == "" || len(listSibling(ctx, parent+class+"/", f).samples) == 0 {
		return nil, nil // runSearch reports a storage failure
	}
	whole := listSibling(ctx, parent, f)
	if len(whole.samples) == 0 {
		return nil, whole.err
	}
	inParent := newSearch(parent, whole.samples)
	relPaths := make([]string, len(whole.samples))
	for i, sample := range whole.samples {
		relPaths[i] = inParent.relPath(sample)
	}
	g, ok := guessSplitsBesideClasses(splitGuess{unassigned: relPaths}, relPaths)
	if !ok {
		return nil, nil
	}
	whole.isTraining, whole.samples = true, inParent.filesOfSplit(dataListing{read: whole.samples}, g.rule, "train")
	return []siblingSplit{whole}, nil
}

// doubtSplitsAmongClasses raises a doubt if samples that are all read as training data include a directory such as test/,
// which may be a split as well as a class. relPaths lists the samples among files, relative to dir.
func (s *search) doubtSplitsAmongClasses(files []source.File, dir string, relPaths []string) {
	dirs := dirsOf(relPaths)
	level := newClassLevel(dirs)
	isInside := func(prefixes []string) func(*source.File) bool {
		return func(f *source.File) bool {
			rel := strings.TrimPrefix(s.relPath(*f), dir)
			return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(rel, prefix) })
		}
	}
	for _, name := range level.names {
		if splitOfDir(name) != "train" {
			continue
		}
		reason := ""
		if level.repeatsClasses(name) {
			reason = "it contains classes that also lie beside it"
		} else if level.isRetrievalDataset() {
			reason = "it lies beside the queries and the gallery of a retrieval dataset"
		}
		if reason != "" {
			s.doubt(note.Doubt{
				Cause:        fmt.Sprintf("%s: the directory %q seems to be a split, because %s", s.path, name, reason),
				Advice:       s.adviseTrainingFiles(source.Filter(files, isInside([]string{level.parent + name + "/"}))),
				MayBeHeldOut: true,
			})
			return
		}
	}
	if s.enclosingSplitDir(dir, relPaths) != "" {
		return // train/test/ is a class
	}
	heldOut := splitname.HeldOutDirs(dirs, s.pattern)
	if heldOut == nil {
		return
	}
	training := filelist.Subtract(files, source.Filter(files, isInside(heldOut)))
	effect := ""
	if name := path.Base(heldOut[0]); heldOut[0] == level.parent+name+"/" {
		effect = fmt.Sprintf("reads %q as a class", name)
	}
	s.doubt(note.Doubt{
		Effect:       effect,
		Cause:        fmt.Sprintf("%s: the directory %q seems to be a split, but would be read with the training classes", s.path, path.Clean(heldOut[0])),
		Advice:       s.adviseTrainingFiles(training),
		MayBeHeldOut: true,
	})
}
