package discover

// This file finds the splits that lie next to the dataset's path, such as data/train next to data/val.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// listableElement is like lastElement for a path whose siblings will be listed. It resolves "." and "..".
func listableElement(p, rest string) pathElement {
	if strings.HasPrefix(p, "http") && source.IsRemote(p) {
		return pathElement{}
	} else if abs, err := slashpath.Abs(p); err == nil && !source.IsRemote(p) {
		p = abs
	}
	return lastElement(p, rest)
}

// splitDir returns the last element of the dataset's path that has no wildcard.
func (s *search) splitDir() pathElement {
	if s.files[0].IsMember() { // selectMembers looks for the other archives
		return pathElement{}
	}
	return listableElement(strings.TrimSuffix(s.path, s.pattern), "/"+s.pattern)
}

// firstHeldOutDir returns the first of the directories that a pattern such as data/{val,test} matches, if all of them are
// held-out splits with classes.
func (s *search) firstHeldOutDir() pathElement {
	if s.isDir {
		return pathElement{}
	}
	var names []string
	for _, f := range s.files {
		name, _, isDir := strings.Cut(s.relPath(f), "/")
		if !isDir || names != nil && name == names[len(names)-1] {
			continue
		}
		isVariant := splitOfDir(name) != "" && splitOfDir(name) != "train" && (names == nil || splitname.Topic(name) == splitname.Topic(names[0]))
		if !isVariant && !splitname.IsHeldOut(name) {
			return pathElement{}
		}
		names = append(names, name)
	}
	if len(names) < 2 || outermostDirs(s.files)[names[0]] {
		return pathElement{}
	}
	i := max(0, slices.IndexFunc(names, func(name string) bool { return !saysHoldout(name) }))
	return listableElement(s.base+names[i], "/")
}

// A siblingSplit is a directory of media files next to the dataset's directory.
type siblingSplit struct {
	path           string
	isTraining     bool
	samples        []source.File
	clutter        []source.File
	hasBrokenLinks bool
	err            error // why the directory cannot be listed; nil if it does not exist
}

// listSiblingSplits returns the other splits next to e, beginning with the training split. The error says
// why the training split, which may exist, cannot be listed.
func (e pathElement) listSiblingSplits(ctx context.Context, f *format.Format) ([]siblingSplit, error) {
	list := func(names []string, isTraining bool) (found []siblingSplit, failure error) {
		splits := make([]siblingSplit, len(names))
		var group sync.WaitGroup
		for i, name := range names {
			group.Go(func() { splits[i] = listSibling(ctx, e.siblingPath(name), f) })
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
	training, failure := list(e.trainingNames(), true)
	if len(training) == 0 && failure == nil && e.rest != "/" && e.isNamedLikeSplit() { // a pattern may fit only the depth of this split
		e.rest = "/"
		training, failure = list(e.trainingNames(), true)
	}
	if len(training) > 0 {
		failure = nil
	} else if !e.isNamedLikeSplit() && source.IsRemote(e.parent) { // a bucket may deny access to a name that does not exist
		return nil, nil
	} else if !e.isNamedLikeSplit() {
		return nil, failure
	}
	// The other held-out splits decide only the labels of classes that the training split lacks, and runSearch reports a
	// storage failure.
	heldOut, _ := list(e.otherHeldOutNames(), false)
	return append(training, heldOut...), failure
}

// listSiblingArchives returns the files of those siblings of e that exist, by their names.
func (e pathElement) listSiblingArchives(ctx context.Context, names []string) (splitFiles, error) {
	found := splitFiles{}
	for _, name := range names {
		files, err := source.List(ctx, e.siblingPath(name))
		if err == nil {
			found[name] = files
		} else if !errors.Is(err, fs.ErrNotExist) && e.isNamedLikeSplit() { // otherwise the name is only a guess
			return nil, err
		}
	}
	return found, nil
}

// listSibling lists the samples at the path name. A broken link counts as a sample, because only the names matter.
func listSibling(ctx context.Context, name string, f *format.Format) siblingSplit {
	var mu sync.Mutex
	var links []string
	var clutter []source.File
	files, err := source.ListAll(ctx, name, source.LostHandlers{
		Clutter: func(skipped []source.File) { clutter = skipped },
		Link: func(link string, _ error) {
			mu.Lock()
			defer mu.Unlock()
			links = append(links, link)
		},
	})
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
	return siblingSplit{path: name, samples: f.RowFiles(source.Sorted(files)), clutter: clutter, hasBrokenLinks: len(links) > 0, err: err}
}

// unmatchedLabels is the Doubt.Effect of reading a split without the classes of the training split.
const unmatchedLabels = "may give the classes other labels than they have in training"

// doubtLabelsWithoutTraining records that the labels of d may differ from those of the training split, which cannot be
// listed because of failure.
func (s *search) doubtLabelsWithoutTraining(d *Found, failure error) {
	doubt := note.Doubt{
		Cause:  fmt.Sprintf("%s: the labels may not match those of the training split, which cannot be listed: %v", s.path, failure),
		Advice: "make the training split readable",
		Effect: unmatchedLabels,
	}
	if d.Choice.Check(doubt) == nil { // choosing these files says nothing about their labels
		s.Notes.Add(note.Note{Kind: note.KindDoubt, File: s.path, Text: doubt.Cause + "; " + doubt.Advice})
	}
	s.doubt(doubt)
}
