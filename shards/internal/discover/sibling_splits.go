package discover

// This file finds the splits that lie next to the dataset's path, such as data/train next to data/val.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// splitDir returns the parent and the name of the last element of the dataset's path that has no wildcard. name is empty
// if that element has no siblings to look for.
func (s *search) splitDir() (parent, name string) {
	dir := strings.TrimSuffix(strings.TrimSuffix(s.path, s.pattern), "/")
	if abs, err := slashpath.Abs(dir); err == nil && !source.IsRemote(dir) {
		dir = abs
	}
	parent, name = path.Split(dir)
	isBucket := source.IsRemote(dir) && strings.Count(parent, "/") < 3
	isRepository := strings.HasPrefix(dir, "hf://") && strings.Count(parent, "/") < 5
	if strings.HasPrefix(dir, "http") || isBucket || isRepository {
		return "", "" // do not look in other buckets or repositories
	}
	return parent, name
}

// isNamedLikeSplit reports whether the dataset's directory has one split's keyword as a whole word, like val2017.
func (s *search) isNamedLikeSplit() bool {
	_, name := s.splitDir()
	return len(splitsInName(name)) == 1
}

// isCompoundHeldOut reports whether a word of name begins with a validation or test keyword, as in testset or MyTestData.
// Unlike the keyword in medieval, such a one is worth a request for the training split.
func isCompoundHeldOut(name string) bool {
	return slices.ContainsFunc(splitname.Slots(name), func(slot splitname.Slot) bool { return slot.Split() != "train" && beginsWord(slot) })
}

func beginsWord(slot splitname.Slot) bool {
	isLower := func(c byte) bool { return 'a' <= c && c <= 'z' }
	return slot.Before == "" || !isLower(slot.Keyword[0]) || !isLower(slot.Before[len(slot.Before)-1]|0x20)
}

// trainingNames returns the names that the training split next to the dataset's directory may have.
func (s *search) trainingNames() []string {
	parent, name := s.splitDir()
	names := splitname.TrainingNames(name)
	if len(s.files) > 0 && s.files[0].IsMember() { // selectMembers looks for the other archives
		return nil
	} else if s.isNamedLikeSplit() {
		return slices.DeleteFunc(names, func(name string) bool { return !splitname.Has(name, "train") })
	} else if source.IsRemote(parent) && !isCompoundHeldOut(name) {
		return nil
	}
	return names
}

// siblingPath returns the dataset's path with name in place of its directory's name.
func (s *search) siblingPath(name string) string {
	parent, _ := s.splitDir()
	return parent + name + "/" + s.pattern
}

// trainingPaths returns the paths that the training split may have, such as data/train2017/ for data/val2017. It is empty
// for the training split itself, whose labels do not depend on other splits.
func (s *search) trainingPaths() (paths []string) {
	for _, name := range s.trainingNames() {
		paths = append(paths, s.siblingPath(name))
	}
	return paths
}

// A siblingSplit is a directory of media files next to the dataset's directory.
type siblingSplit struct {
	path           string
	isTraining     bool
	samples        []source.File
	hasBrokenLinks bool
	err            error // why the directory cannot be listed; nil if it does not exist
}

// listSiblingSplits returns the other splits next to the dataset's path, beginning with the training split. The error says
// why the training split, which may exist, cannot be listed. s.trainingNames must not be empty.
func (s *search) listSiblingSplits(ctx context.Context, f *format.Format) ([]siblingSplit, error) {
	list := func(names []string, isTraining bool) (found []siblingSplit, failure error) {
		splits := make([]siblingSplit, len(names))
		var group sync.WaitGroup
		for i, name := range names {
			group.Go(func() { splits[i] = listSibling(ctx, s.siblingPath(name), f) })
		}
		group.Wait()
		for _, split := range splits {
			if split.isTraining = isTraining; len(split.samples) > 0 {
				found = append(found, split)
			} else if failure == nil {
				failure = split.err
			}
		}
		return found, failure
	}
	training, failure := list(s.trainingNames(), true)
	if len(training) > 0 {
		failure = nil
	} else if !s.isNamedLikeSplit() && source.IsRemote(s.path) { // a bucket may deny access to a name that does not exist
		return nil, nil
	} else if !s.isNamedLikeSplit() {
		return nil, failure
	}
	// The other held-out splits decide only the labels of classes that the training split lacks, and runSearch reports a
	// storage failure.
	heldOut, _ := list(s.otherHeldOutNames(), false)
	return append(training, heldOut...), failure
}

// otherHeldOutNames returns the names that other validation or test splits next to the dataset's directory may have.
func (s *search) otherHeldOutNames() (names []string) {
	_, own := s.splitDir()
	slots := splitname.Slots(s.trainingNames()[0])
	i := slices.IndexFunc(slots, func(slot splitname.Slot) bool { return slot.Split() == "train" })
	for _, keyword := range slices.Sorted(maps.Keys(keywords)) {
		if i >= 0 && keywords[keyword] != "train" && slots[i].Replace(keyword) != own {
			names = append(names, slots[i].Replace(keyword))
		}
	}
	return names
}

// listSibling lists the samples at the path name. A broken link counts as a sample, because only the names matter.
func listSibling(ctx context.Context, name string, f *format.Format) siblingSplit {
	var mu sync.Mutex
	var links []string
	files, err := source.ListAll(ctx, name, source.LostHandlers{Link: func(link string, _ error) {
		mu.Lock()
		defer mu.Unlock()
		links = append(links, link)
	}})
	if errors.Is(err, fs.ErrNotExist) || fault.IsAbsent(err) {
		err = nil
	}
	if root, isDir := strings.CutSuffix(name, "/"); isDir && err == nil {
		for _, link := range links {
			files = append(files, source.File{Name: link, Root: root})
		}
	}
	isMedia := format.MemoizeByExt(format.IsMediaFile)
	files = source.Filter(files, func(file *source.File) bool { return !file.Hidden && isMedia(file.Name) })
	return siblingSplit{path: name, samples: f.RowFiles(source.Sorted(files)), hasBrokenLinks: len(links) > 0, err: err}
}

// doubtLabelsWithoutTraining records that the labels of d may differ from those of the training split, which cannot be
// listed because of failure.
func (s *search) doubtLabelsWithoutTraining(ctx context.Context, d *Found, failure error) {
	doubt := format.Doubt{
		Cause:  fmt.Sprintf("%s: the labels may not match those of the training split, which cannot be listed: %v", s.path, failure),
		Advice: "make the training split readable",
	}
	if d.Choice.Check(doubt) == nil { // choosing these files says nothing about their labels
		format.Warn(ctx, doubt.Cause+"; "+doubt.Advice)
	}
	s.doubt(doubt)
}
