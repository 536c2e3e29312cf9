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

	"golang.org/x/text/unicode/norm"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/shards/internal/discover/filelist"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/array"
	"github.com/shardfeed/shardfeed/shards/internal/format/folder"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// assignClasses sets d.Classes for an ImageFolder-style dataset, with class indices that are consistent across
// splits. It also sets the Root of each sample file to the parent of its class directory. dir is the config's data
// directory.
func (s *search) assignClasses(ctx context.Context, d *Found, splits splitFiles, dir string) {
	if folder.HasMetadata(d.Files) {
		return
	}
	if !s.isDir && (s.Split == "" || s.Split == allSplits) { // all files matched by a pattern form one split
		splits = splitFiles{"train": d.Files}
		if root := d.Files[0].Root; !slices.ContainsFunc(d.Files, func(f source.File) bool { return f.Root != root }) &&
			len(splitsInName(filepath.Base(root))) > 0 {
			s = newSearch(root, d.Files) // treat data/val* as data/val
		}
	}
	samples := splitFiles{}
	for split, files := range splits {
		samples[split] = d.Format.RowFiles(files)
	}
	samples, representativeOf := s.pickRepresentatives(samples)
	train, nonTrain := map[string]bool{}, map[string]bool{}
	add := func(split string, files []source.File, classes map[string]class) {
		into := nonTrain
		if keywords[strings.ToLower(split)] == "train" {
			into = train
		}
		for _, f := range files {
			into[classes[f.Name].name] = true
		}
	}
	var siblings splitFiles
	if len(splits) == 1 && s.siblingPath("train") != "" && slices.ContainsFunc(folder.ClassesFromPaths(d.Files), func(name string) bool { return name != "" }) {
		siblings = s.listSiblingSplits(ctx, d.Format)
	}
	for _, split := range siblings.names() {
		sibling := newSearch(s.siblingPath(split), siblings[split])
		representatives, _ := sibling.pickRepresentatives(splitFiles{"train": sibling.files})
		add(split, representatives["train"], sibling.classesByFile(representatives, "", maps.Clone(train)))
	}
	classes := s.classesByFile(samples, dir, maps.Clone(train))
	for split, files := range samples {
		if len(siblings) > 0 {
			split = "" // this split is called "train" only by default
		}
		add(split, files, classes)
	}
	selected, shared := map[string]bool{}, true
	var last string
	var c class
	var ok bool
	for i := range d.Files {
		if name := representativeOf(d.Files[i].Name); name != last {
			c, ok = classes[name]
			last, selected[c.name] = name, true
		}
		if ok && d.Files[i].Root != c.root {
			if shared {
				d.Files, shared = slices.Clone(d.Files), false
			}
			d.Files[i].Root = c.root
		}
	}
	d.Classes = []string{}
	delete(selected, "")
	if len(selected) > 0 {
		d.Classes = s.orderClasses(ctx, selected, train, nonTrain)
	}
}

// warnNestedMasks warns if directory names suggest that images and their segmentation masks are both read as samples.
// It checks every directory level except the class directories.
func (s *search) warnNestedMasks(ctx context.Context, d *Found) {
	if folder.HasMetadata(d.Files) {
		return
	}
	for _, names := range s.dirNamesByDepth(d.Files, format.IsMediaFile) {
		if !slices.Contains(d.Classes, names[0]) { // package folder checks the class directories
			folder.WarnIfMaskDirs(ctx, names, "together")
		}
	}
}

// warnArrayMasks warns if directory names suggest that NumPy files of images and of their masks are concatenated.
func (s *search) warnArrayMasks(ctx context.Context, files []source.File) {
	isArray := func(name string) bool { return array.NPY.HasSuffix(name) || array.NPZ.HasSuffix(name) }
	if len(files) == 0 || !isArray(files[0].Name) {
		return
	}
	for _, names := range s.dirNamesByDepth(files, isArray) {
		if images, masks, found := folder.FindMaskDirs(names); found {
			format.Warn(ctx, fmt.Sprintf("%s: the arrays in the directories %q and %q are read as separate rows; "+
				"to pair images with masks, save them in one directory with names such as image_0.npy and mask_0.npy",
				s.path, images, masks))
			return
		}
	}
}

// dirNamesByDepth returns the sorted directory names at each level below the dataset path. It considers only the
// files whose names satisfy include.
func (s *search) dirNamesByDepth(files []source.File, include func(name string) bool) (levels [][]string) {
	namesByDepth := map[int]map[string]bool{}
	lastDir := ""
	for _, f := range files {
		dir, _ := filepath.Split(f.Name)
		if dir == lastDir || !include(f.Name) {
			continue
		}
		lastDir = dir
		for depth, name := range strings.Split(path.Dir(s.relPath(f)), "/") {
			if namesByDepth[depth] == nil {
				namesByDepth[depth] = map[string]bool{}
			}
			namesByDepth[depth][name] = true
		}
	}
	for depth := range len(namesByDepth) {
		levels = append(levels, slices.Sorted(maps.Keys(namesByDepth[depth])))
	}
	return levels
}

// pickRepresentatives returns one sample file per directory, which is enough to find the classes because all files in
// a directory share a class. representativeOf maps any file name to the name of its representative. If two splits
// share a directory, or the path is not a directory, each file represents itself.
func (s *search) pickRepresentatives(samples splitFiles) (representatives splitFiles, representativeOf func(name string) string) {
	identity := func(name string) string { return name }
	if !s.isDir {
		return samples, identity
	}
	representatives = splitFiles{}
	names := map[string]string{}
	splits := map[string]string{}
	dirOf := format.MemoizeByDir(identity)
	for split, files := range samples {
		dir := ""
		for i := range files {
			last := dir
			dir = dirOf(files[i].Name)
			if dir == last && i > 0 {
				continue
			}
			if other, ok := splits[dir]; !ok {
				names[dir] = files[i].Name
				splits[dir] = split
				representatives[split] = append(representatives[split], files[i])
			} else if other != split {
				return samples, identity
			}
		}
	}
	return representatives, format.MemoizeByDir(func(dir string) string { return names[dir] })
}

// orderClasses returns the class names in label order: first the sorted training classes, then the sorted classes
// that occur only in other splits. selected is the set of classes in the files being read. It modifies train and
// nonTrain.
func (s *search) orderClasses(ctx context.Context, selected, train, nonTrain map[string]bool) []string {
	delete(train, "")
	maps.DeleteFunc(nonTrain, func(name string, _ bool) bool { return name == "" || train[name] })
	names := slices.Concat(slices.Sorted(maps.Keys(train)), slices.Sorted(maps.Keys(nonTrain)))
	for len(train) > 0 && len(names) > len(train) && !selected[names[len(names)-1]] {
		names = names[:len(names)-1]
	}
	if len(train) > 0 && len(names) > len(train) {
		// folder.DoubtfulClasses explains a class that the training split has in another Unicode form.
		extra := slices.DeleteFunc(slices.Clone(names[len(train):]), func(name string) bool {
			return !selected[name] || train[norm.NFC.String(name)] || train[norm.NFD.String(name)]
		})
		if len(extra) > 0 {
			format.Warn(ctx, fmt.Sprintf("%s: the training split is missing %d of these classes, such as %q; "+
				"they are numbered after the training classes", s.path, len(extra), extra[:min(5, len(extra))]))
		}
	}
	if a, b := findMisorderedPair(names[:len(train)]); a != "" && strings.Trim(a, digits) == "" {
		format.Warn(ctx, fmt.Sprintf("%s: classes are numbered in alphabetical order, so %s comes before %s; "+
			"for numeric order, pad the names with zeros", s.path, a, b))
	}
	return names
}

// class holds a sample's class name and the parent (root) of its class directory.
type class struct{ name, root string }

// classesByFile maps the file name of each sample to its class. dir is the config's data directory. known contains
// the class names found in other splits; when classesByFile resolves the samples split by split, it adds their
// classes to known.
func (s *search) classesByFile(samples splitFiles, dir string, known map[string]bool) map[string]class {
	classes := map[string]class{}
	if !s.isDir && (s.Split == "" || s.Split == allSplits) {
		all := samples.concat(samples.names())
		for i, name := range folder.ClassesFromPaths(all) {
			classes[all[i].Name] = class{name, all[i].Root}
		}
		return classes
	}
	for _, split := range samples.names() {
		var relPaths []string
		for _, f := range samples[split] {
			relPaths = append(relPaths, strings.TrimPrefix(s.relPath(f), dir))
		}
		for i, rest := range trimToClassDirs(relPaths, split, len(samples) > 1, known) {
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

// trimToClassDirs shortens the sample paths of a split so that each starts at its class directory. It removes the
// split's directory and any parent directories shared by all classes. known is the set of class names found so far.
// hasSiblings indicates that there are other splits, so that a name such as testset denotes one.
func trimToClassDirs(relPaths []string, split string, hasSiblings bool, known map[string]bool) []string {
	trimmed := make([]string, len(relPaths))
	parents := map[string]bool{}
	hasSubdirs := false
	for i, rel := range relPaths {
		at := 0
		for {
			name, rest, ok := strings.Cut(rel[at:], "/")
			if !ok {
				return trimCommonDirs(relPaths, known) // the split has no directory
			} else if name == split || slices.Contains(splitsInName(name), keywords[split]) || hasSiblings && isSplitDir(name, split) {
				trimmed[i] = rest
				parents[rel[:at]] = true
				hasSubdirs = hasSubdirs || strings.Contains(rest, "/")
				break
			}
			at += len(name) + 1
		}
	}
	if len(relPaths) == 0 || hasSubdirs {
		return trimCommonDirs(trimmed, known)
	}
	parentIsClass := len(parents) > 1 || known[path.Base(path.Dir(path.Dir(relPaths[0])))]
	if parentIsClass || topicsDiffer(relPaths) {
		return trimCommonDirs(relPaths, known) // cat/train and dog/train, or toy_train and steam_train
	}
	return trimCommonDirs(trimmed, known)
}

// topicsDiffer reports whether the directory names in relPaths differ by more than numbers, split keywords and
// generic words such as "data".
func topicsDiffer(relPaths []string) bool {
	first := splitname.Topic(path.Dir(relPaths[0]))
	return slices.ContainsFunc(relPaths, func(rel string) bool { return splitname.Topic(path.Dir(rel)) != first })
}

// trimCommonDirs removes the leading directories shared by all of relPaths, stopping at a known class name. It
// returns relPaths unchanged if trimming would leave a file without a class directory.
func trimCommonDirs(relPaths []string, known map[string]bool) []string {
	common, at := filelist.CommonDir(relPaths), 0
	for name := range strings.SplitSeq(common, "/") {
		if name == "" || known[name] {
			break
		}
		at += len(name) + 1
	}
	trimmed := make([]string, len(relPaths))
	for i, rel := range relPaths {
		trimmed[i] = rel[at:]
		if !strings.Contains(trimmed[i], "/") {
			return relPaths
		}
	}
	return trimmed
}

var letters = lazy.Regexp(`\pL+`)

// siblingPath returns the likely path of another split, by substituting keyword for the split keyword in the last
// directory name. For example, "train" turns data/val2017 into data/train2017. It returns "" if there is no keyword
// to replace, or if s is already the training split, whose class indices do not depend on other splits.
func (s *search) siblingPath(keyword string) string {
	dir := strings.TrimSuffix(strings.TrimSuffix(s.path, s.pattern), "/")
	if abs, err := slashpath.Abs(dir); err == nil && !source.IsRemote(dir) {
		dir = abs
	}
	parent, name := path.Split(dir)
	isBucket := source.IsRemote(dir) && strings.Count(parent, "/") < 3
	isRepository := strings.HasPrefix(dir, "hf://") && strings.Count(parent, "/") < 5
	if strings.HasPrefix(dir, "http") || isBucket || isRepository {
		return "" // do not look in other buckets or repositories
	}
	if splits := splitsInName(name); len(splits) != 1 || splits[0] == "train" {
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
	return parent + other + "/" + s.pattern
}

const trainListingWarning = "%s: class indices may not match the training split, which cannot be listed: %v"

// listSiblingSplits lists the split directories next to the dataset path, such as data/train next to data/val. It
// returns their sample files, keyed by split keyword.
func (s *search) listSiblingSplits(ctx context.Context, f *format.Format) splitFiles {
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
			files = slices.DeleteFunc(f.RowFiles(files), func(f source.File) bool { return !format.IsMediaFile(f.Name) })
			if len(files) > 0 {
				found[keyword] = files
			} else if keyword == "train" && !errors.Is(err, fs.ErrNotExist) {
				failed = err
			}
		})
	}
	group.Wait()
	if failed != nil && found["training"] == nil {
		format.Warn(ctx, fmt.Sprintf(trainListingWarning, s.path, failed))
	}
	return found
}
