package discover

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/folder"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// classify finds the classes of a folder of samples, and numbers them as the other splits do.
// It moves the Root of each sample to the directory above its class.
func (s *search) classify(ctx context.Context, d *Found, l splitFiles, dir string) {
	if folder.HasMetadata(d.Files) {
		return
	}
	if !s.dir && (s.Split == "" || s.Split == allSplits) { // a pattern joins its files
		l = splitFiles{"train": d.Files}
		if root := d.Files[0].Root; !slices.ContainsFunc(d.Files, func(f source.File) bool { return f.Root != root }) && len(splitsOf(filepath.Base(root))) > 0 {
			s = newSearch(root, d.Files) // data/val* is data/val
		}
	}
	samples := splitFiles{}
	for split, files := range l {
		samples[split] = d.Format.RowFiles(files)
	}
	samples, standIn := s.standIns(samples)
	train, others := map[string]bool{}, map[string]bool{}
	add := func(split string, files []source.File, classes map[string]class) {
		into := others
		if keywords[strings.ToLower(split)] == "train" {
			into = train
		}
		for _, f := range files {
			into[classes[f.Name].name] = true
		}
	}
	var siblings splitFiles
	if len(l) == 1 && s.siblingPath("train") != "" && slices.ContainsFunc(folder.ClassesBelow(d.Files), func(name string) bool { return name != "" }) {
		siblings = s.siblings(ctx, d.Format)
	}
	for _, split := range siblings.names() {
		sibling := newSearch(s.siblingPath(split), siblings[split])
		some, _ := sibling.standIns(splitFiles{"train": sibling.files})
		add(split, some["train"], sibling.classesIn(some, "", maps.Clone(train)))
	}
	classes := s.classesIn(samples, dir, maps.Clone(train))
	for split, files := range samples {
		if len(siblings) > 0 {
			split = "" // it only has the default name
		}
		add(split, files, classes)
	}
	own, shared := map[string]bool{}, true
	var last string
	var c class
	var ok bool
	for i := range d.Files {
		if name := standIn(d.Files[i].Name); name != last {
			c, ok = classes[name]
			last, own[c.name] = name, true
		}
		if ok && d.Files[i].Root != c.root {
			if shared {
				d.Files, shared = slices.Clone(d.Files), false
			}
			d.Files[i].Root = c.root
		}
	}
	d.Classes = []string{}
	delete(own, "")
	if len(own) > 0 {
		d.Classes = s.number(ctx, own, train, others)
	}
}

// warnOfNestedMasks looks for images and masks in the directories above and below the classes.
func (s *search) warnOfNestedMasks(ctx context.Context, d *Found) {
	if folder.HasMetadata(d.Files) {
		return
	}
	namesByDepth := map[int]map[string]bool{}
	lastDir := ""
	for _, f := range d.Files {
		dir, _ := filepath.Split(f.Name)
		if dir == lastDir || !format.IsSample(f.Name) {
			continue
		}
		lastDir = dir
		for depth, name := range strings.Split(path.Dir(s.rel(f)), "/") {
			if namesByDepth[depth] == nil {
				namesByDepth[depth] = map[string]bool{}
			}
			namesByDepth[depth][name] = true
		}
	}
	for depth := range len(namesByDepth) {
		names := slices.Sorted(maps.Keys(namesByDepth[depth]))
		if !slices.Contains(d.Classes, names[0]) { // package folder checks the classes
			folder.WarnOfMasks(ctx, names, "together")
		}
	}
}

// standIns returns one sample of each directory, since its files have the same class, and a function
// that names the stand-in of a file. If splits share a directory, each file stands for itself.
func (s *search) standIns(samples splitFiles) (some splitFiles, of func(name string) string) {
	itself := func(name string) string { return name }
	if !s.dir {
		return samples, itself
	}
	some = splitFiles{}
	names := map[string]string{}
	splits := map[string]string{}
	dirOf := format.ByDir(itself)
	for split, files := range samples {
		dir := ""
		for i := range files {
			last := dir
			if dir = dirOf(filepath.ToSlash(files[i].Name)); dir == last && i > 0 {
				continue
			}
			if other, ok := splits[dir]; !ok {
				names[dir] = files[i].Name
				splits[dir] = split
				some[split] = append(some[split], files[i])
			} else if other != split {
				return samples, itself
			}
		}
	}
	inDir := format.ByDir(func(dir string) string { return names[dir] })
	return some, func(name string) string { return inDir(filepath.ToSlash(name)) }
}

// number returns the classes of the training split, and then those of the others.
func (s *search) number(ctx context.Context, own, train, others map[string]bool) []string {
	delete(train, "")
	maps.DeleteFunc(others, func(name string, _ bool) bool { return name == "" || train[name] })
	names := slices.Concat(slices.Sorted(maps.Keys(train)), slices.Sorted(maps.Keys(others)))
	for len(train) > 0 && len(names) > len(train) && !own[names[len(names)-1]] {
		names = names[:len(names)-1]
	}
	if len(train) > 0 && len(names) > len(train) {
		extra := slices.DeleteFunc(slices.Clone(names[len(train):]), func(name string) bool { return !own[name] })
		format.Warn(ctx, fmt.Sprintf("%s: the training split is missing %d of these classes, such as %q; "+
			"they are numbered after the training classes", s.path, len(extra), extra[:min(5, len(extra))]))
	}
	if a, b := outOfOrder(names[:len(train)]); a != "" && strings.Trim(a, digits) == "" {
		format.Warn(ctx, fmt.Sprintf("%s: classes are numbered in alphabetical order, so %s comes before %s; "+
			"for numeric order, pad the names with zeros", s.path, a, b))
	}
	return names
}

// class is the class of a sample, and the directory above the class.
type class struct{ name, root string }

// classesIn returns the class of each sample below a directory, by the name of its file.
// known has the classes of other splits, and gets these.
func (s *search) classesIn(samples splitFiles, dir string, known map[string]bool) map[string]class {
	classes := map[string]class{}
	if !s.dir && (s.Split == "" || s.Split == allSplits) {
		all := samples.join(samples.names())
		for i, name := range folder.ClassesBelow(all) {
			classes[all[i].Name] = class{name, all[i].Root}
		}
		return classes
	}
	for _, split := range samples.names() {
		var rels []string
		for _, f := range samples[split] {
			rels = append(rels, strings.TrimPrefix(s.rel(f), dir))
		}
		for i, rest := range fromClass(rels, split, known) {
			f := samples[split][i]
			c := class{root: strings.TrimSuffix(f.Name[:len(f.Name)-len(rest)], "/")}
			if name, _, ok := strings.Cut(rest, "/"); ok {
				c.name, known[name] = name, true
			}
			classes[f.Name] = c
		}
	}
	return classes
}

// fromClass returns the paths of the samples of a split without the directories above their
// classes: the directory of the split, and those that hold all classes.
func fromClass(rels []string, split string, known map[string]bool) []string {
	rests := make([]string, len(rels))
	above := map[string]bool{}
	deeper := false
	for i, rel := range rels {
		at := 0
		for {
			name, rest, ok := strings.Cut(rel[at:], "/")
			if !ok {
				return belowCommon(rels, known) // the split has no directory
			} else if name == split || slices.Contains(splitsOf(name), keywords[split]) {
				rests[i] = rest
				above[rel[:at]] = true
				deeper = deeper || strings.Contains(rest, "/")
				break
			}
			at += len(name) + 1
		}
	}
	if len(rels) > 0 && !deeper && (len(above) > 1 || known[path.Base(path.Dir(path.Dir(rels[0])))] || topicsDiffer(rels)) {
		return belowCommon(rels, known) // cat/train and dog/train, or toy_train and steam_train
	}
	return belowCommon(rests, known)
}

// topicsDiffer reports whether the directories of some files differ by more than numbers and keywords.
func topicsDiffer(rels []string) bool {
	first := topic(path.Dir(rels[0]))
	return slices.ContainsFunc(rels, func(rel string) bool { return topic(path.Dir(rel)) != first })
}

// belowCommon removes the directories that all paths have in common, if classes are below them.
func belowCommon(rels []string, known map[string]bool) []string {
	common, at := commonDir(rels), 0
	for name := range strings.SplitSeq(common, "/") {
		if name == "" || known[name] {
			break
		}
		at += len(name) + 1
	}
	rests := make([]string, len(rels))
	for i, rel := range rels {
		if rests[i] = rel[at:]; !strings.Contains(rests[i], "/") {
			return rels
		}
	}
	return rests
}

var letters = lazy.Regexp(`\pL+`)

// siblingPath returns the path with another keyword in its last directory: data/train2017 for
// data/val2017. It returns "" if there is no keyword to replace, or if the path is the training
// split, whose numbers depend on no other.
func (s *search) siblingPath(keyword string) string {
	dir := strings.TrimSuffix(strings.TrimSuffix(filepath.ToSlash(s.path), s.pattern), "/")
	if whole, err := filepath.Abs(dir); err == nil && !source.IsRemote(dir) {
		dir = filepath.ToSlash(whole)
	}
	above, name := path.Split(dir)
	if strings.HasPrefix(dir, "http") || source.IsRemote(dir) && strings.Count(above, "/") < 3 || strings.HasPrefix(dir, "hf://") && strings.Count(above, "/") < 5 {
		return "" // other buckets and repositories are no siblings
	}
	if splits := splitsOf(name); len(splits) != 1 || splits[0] == "train" {
		return ""
	}
	other := letters().ReplaceAllStringFunc(name, func(word string) string {
		switch lower := strings.ToLower(word); {
		case keywords[lower] == "":
			return word
		case word == lower:
			return keyword
		case word == strings.ToUpper(word):
			return strings.ToUpper(keyword)
		}
		return strings.ToUpper(keyword[:1]) + keyword[1:]
	})
	if other == name {
		return ""
	}
	return above + other + "/" + s.pattern
}

const unlistedTraining = "%s: class indices may not match the training split, which cannot be listed: %v"

// siblings returns the samples of the splits beside the path, by keyword.
func (s *search) siblings(ctx context.Context, f *format.Format) splitFiles {
	var mu sync.Mutex
	var group sync.WaitGroup
	var failed error
	found := splitFiles{}
	for keyword := range keywords {
		name := s.siblingPath(keyword)
		if name == "" {
			continue
		}
		group.Go(func() {
			files, err := source.List(ctx, name)
			mu.Lock()
			defer mu.Unlock()
			if files = slices.DeleteFunc(f.RowFiles(files), func(f source.File) bool { return !format.IsSample(f.Name) }); len(files) > 0 {
				found[keyword] = files
			} else if keyword == "train" && !errors.Is(err, fs.ErrNotExist) {
				failed = err
			}
		})
	}
	group.Wait()
	if failed != nil && found["training"] == nil {
		format.Warn(ctx, fmt.Sprintf(unlistedTraining, s.path, failed))
	}
	return found
}
