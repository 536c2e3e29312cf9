package discover

// This file selects the members of zip archives, and numbers their classes. The archives of one split are searched as if
// they had been unpacked into one directory (members.go).

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// mayHaveSplitsInside reports whether splits consists of zip archives or .npz files that their own names do not divide.
func (s *search) mayHaveSplitsInside(ctx context.Context, splits splitFiles) bool {
	if len(splits) != 1 || s.Split == "" {
		return false
	}
	f, _, err := all.Choose(ctx, s.Notes, splits[splits.names()[0]], s.Format) // the caller reports the unknown split instead
	return err == nil && (f.ZippedFolder || f.ZippedArrays)
}

// searchMembers implements selectMembers, without the cache.
func (s *search) searchMembers(ctx context.Context, d *Found, splits splitFiles, others *otherSplits, unknownSplit error) error {
	archives, err := folder.ListArchives(ctx, d.Files)
	if err != nil && s.Verifying && !fault.IsStorageFailure(err) {
		return nil // verification reports the corrupt archive
	} else if err != nil {
		return fault.MarkUnreadable(fmt.Errorf("shards: %w", err))
	}
	isSplitByName := unknownSplit == nil && s.namesSelectSplit(splits)
	var groups []*archiveGroup
	for _, g := range s.groupArchives(archives, splits) {
		if err := g.search(ctx, s, s.Split, isSplitByName, d.Choice); err != nil {
			return err
		} else if g.found != nil {
			groups = append(groups, g)
			d.Doubts, d.OtherSamples = append(d.Doubts, g.found.Doubts...), append(d.OtherSamples, g.found.OtherSamples...)
		}
	}
	if groups == nil { // the archives may contain arrays
		return unknownSplit
	}
	classes, err := s.numberArchiveClasses(ctx, groups, splits, others)
	if err != nil {
		return err
	}
	var members []format.MemberRange
	for _, g := range groups {
		members = g.appendRanges(members, archives)
	}
	slices.SortStableFunc(members, func(a, b format.MemberRange) int { return a.Archive - b.Archive })
	isDefault, hasSameRows, err := folder.CompareWithDefault(archives, members, classes)
	if !isDefault {
		d.Members, d.Classes = members, classes
	}
	if !hasSameRows {
		s.Notes.Correct(correction.ZipAsDirectory)
	}
	return err
}

// namesSelectSplit reports whether the names of the archives in splits have answered Options.Split. They have not if the
// archives are the training split only because nothing says otherwise.
func (s *search) namesSelectSplit(splits splitFiles) bool {
	saysTrain := func(f source.File) bool { return splitname.Has(path.Base(s.base)+"/"+s.relPath(f), "train") }
	return len(splits) > 1 || keywords[s.Split] != "train" || slices.ContainsFunc(splits[splits.names()[0]], saysTrain)
}

// groupArchives divides archives by split. Those that belong to no split form the last group.
func (s *search) groupArchives(archives []*folder.Archive, splits splitFiles) (groups []*archiveGroup) {
	rest := slices.Clone(archives)
	for _, name := range splits.names() {
		g, inSplit := &archiveGroup{split: name}, filelist.AddNames(nil, splits[name])
		rest = slices.DeleteFunc(rest, func(a *folder.Archive) bool {
			if inSplit[a.File.Name] {
				g.archives = append(g.archives, a)
			}
			return inSplit[a.File.Name]
		})
		groups = append(groups, g)
	}
	groups = append(groups, &archiveGroup{archives: rest})
	return slices.DeleteFunc(groups, func(g *archiveGroup) bool { return len(g.archives) == 0 })
}

// numberArchiveClasses finds the class directories of groups, and returns the classes in label order.
func (s *search) numberArchiveClasses(ctx context.Context, groups []*archiveGroup, splits splitFiles, others *otherSplits) ([]string, error) {
	trainingSplit := splits.resolveName("train")
	isTraining := func(g *archiveGroup) bool { return len(splits) > 1 && trainingSplit != "" && g.split == trainingSplit }
	train, nonTrain, selected := map[string]bool{}, map[string]bool{}, map[string]bool{}
	if i := slices.IndexFunc(groups, isTraining); i >= 0 {
		groups[i].findClasses(nil, train)
	} else if slices.ContainsFunc(groups, (*archiveGroup).mayHaveClasses) {
		training, err := others.list(trainingArchives)
		if err == nil {
			err = s.addClassesOf(ctx, training.concat(training.names()), "train", nil, train)
		}
		if fault.IsStorageFailure(err) {
			return nil, fmt.Errorf("shards: %s: cannot read the training split, which numbers the classes: %w", s.path, err)
		} else if err != nil {
			s.doubt(note.Doubt{
				Effect:    unmatchedLabels,
				Cause:     fmt.Sprintf("%s: cannot read the training split, which numbers the classes: %v", s.path, err),
				Advice:    "repair that archive, or move it away if it is unrelated",
				InArchive: true,
			})
		}
	}
	for _, g := range groups {
		g.findClasses(train, selected)
	}
	isShared := func(class string) bool { return hasInAnyForm(train, class) }
	if len(splits) == 1 && !s.archiveNamesSplit() && !slices.ContainsFunc(slices.Collect(maps.Keys(selected)), isShared) {
		clear(train) // pretrain.zip is unrelated to pretest.zip
	}
	if classes := groups[0].found.Classes; classes != nil && len(groups) == 1 && (len(train) == 0 || isTraining(groups[0])) {
		return classes, nil
	} else if len(selected) == 0 {
		return []string{}, nil
	}
	maps.Copy(nonTrain, selected)
	// The classes that training lacks have the same labels in all other splits. runSearch reports a storage failure in
	// those, and a corrupt one has no labels to agree with.
	isNew := func(class string) bool { return !train[class] }
	if len(train) > 0 && slices.ContainsFunc(slices.Collect(maps.Keys(selected)), isNew) {
		heldOut, _ := others.list(heldOutArchives)
		for name, files := range heldOut {
			_ = s.addClassesOf(ctx, files, name, train, nonTrain)
		}
	}
	return s.orderClasses(selected, train, nonTrain), nil
}

// archiveNamesSplit reports whether the dataset's path or its parent has a split keyword as a whole word.
func (s *search) archiveNamesSplit() bool {
	e := listableElement(s.path, "")
	return splitsInName(e.name) != nil || splitsInName(e.outer().name) != nil
}

// addClassesOf adds to classes those of the archives among files, which form a split that may not be selected. known
// contains the training classes.
func (s *search) addClassesOf(ctx context.Context, files []source.File, split string, known, classes map[string]bool) error {
	archives, err := folder.ListArchives(ctx, format.FilterByName(files, folder.Zips.HasSuffix))
	if err != nil || len(archives) == 0 {
		return err
	}
	quiet := &search{path: s.path, Options: Options{Verifying: true, Unread: func(string) {}}} // doubts about other splits don't matter
	if s.Split == EveryFile {
		split = EveryFile
	}
	g := &archiveGroup{archives: archives}
	err = g.search(ctx, quiet, split, true, format.Choice{})
	if g.found != nil {
		g.findClasses(known, classes)
	}
	return err
}

// The kinds of archives that the labels of the selected ones may depend on. Each matters only if the previous one does.
const (
	trainingArchives = iota
	heldOutArchives
	numArchiveKinds
)

// otherSplits lists the archives of a dataset's other splits, at most once.
type otherSplits struct {
	listings [numArchiveKinds]func() (splitFiles, error)
	numUsed  int // the number of kinds that have been passed to list
}

func (o *otherSplits) list(kind int) (splitFiles, error) {
	o.numUsed = max(o.numUsed, kind+1)
	return o.listings[kind]()
}

// findOtherSplits looks for the other splits in splits or, if that has no training split, next to the dataset's path, such
// as train.zip next to test.zip, or train/ next to test/images.zip.
func (s *search) findOtherSplits(ctx context.Context, splits splitFiles) *otherSplits {
	trainingSplit := splits.resolveName("train")
	if len(splits) > 1 && (trainingSplit != "" || s.isDir) {
		heldOut := maps.Clone(splits)
		delete(heldOut, trainingSplit)
		return &otherSplits{listings: [...]func() (splitFiles, error){
			trainingArchives: func() (splitFiles, error) { return splitFiles{"train": splits[trainingSplit]}, nil },
			heldOutArchives:  func() (splitFiles, error) { return heldOut, nil },
		}}
	}
	name := s.path       // its last element names the split, even if it is a pattern
	if len(splits) > 1 { // as in {val,test}.zip
		name = splits[splits.names()[0]][0].Root
	}
	e := listableElement(name, "")
	if len(e.trainingNames()) == 0 && !s.isDir && isSplitDirName(e.outer().name) {
		e = listableElement(e.parent, "")
	}
	return &otherSplits{listings: [...]func() (splitFiles, error){
		trainingArchives: sync.OnceValues(func() (splitFiles, error) { return e.listSiblingArchives(ctx, e.trainingNames()) }),
		heldOutArchives: sync.OnceValues(func() (splitFiles, error) {
			heldOut, err := e.listSiblingArchives(ctx, e.otherHeldOutNames())
			if err == nil && len(splits) > 1 {
				maps.Copy(heldOut, splits)
			}
			return heldOut, err
		}),
	}}
}
