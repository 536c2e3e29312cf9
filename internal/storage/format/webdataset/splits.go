package webdataset

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// splitDetector detects training and held-out samples among the keys of one archive.
type splitDetector struct {
	// isInSplit indicates that the archive's path names its split. Keys such as COCO_val2014_2 then only tell where a
	// sample came from, so nothing counts but directories whose whole name is a keyword.
	isInSplit   bool
	dirs, names splitname.Mixture
	dirHasSplit map[string]bool   // for each directory so far, whether its path names a split
	heldOutDirs map[string]string // maps a path such as pets/cat to pets/val, if pets/val/cat exists
	// splitKeys holds examples of the keys that name a split, and splitWords holds the words that distinguish them.
	splitKeys, splitWords []string
}

// newSplitDetector returns a detector for archive. firstKeys is tarColumns.splitKeys.
func newSplitDetector(archive source.File, firstKeys []string) *splitDetector {
	d := &splitDetector{isInSplit: isInSplit(archive), dirHasSplit: map[string]bool{}, heldOutDirs: map[string]string{}}
	if !d.isInSplit {
		d.addAll(firstKeys) // these keys raise no doubt; see selectSplitKeys
	}
	return d
}

// isInSplit reports whether a split is named by the archive's path below the dataset's root, or by its own directory.
func isInSplit(archive source.File) bool {
	parent := path.Base(path.Dir(archive.Name))
	return slices.ContainsFunc(strings.Split(archive.Below(), "/"), splitname.NamesOneSplit) ||
		splitname.NamesOneSplit(parent) && splitname.Topic(parent) == ""
}

// selectSplitKeys returns a few of keys that name a split. It returns nil if keys are a mixture of splits themselves, which
// the reader of their own archive reports.
func selectSplitKeys(keys []string) []string {
	d := newSplitDetector(source.File{}, nil)
	if d.addAll(keys) != nil {
		return nil
	}
	return d.splitKeys
}

// FindMixedSplits returns a doubt if keys, the concatenated results of format.Part.SplitKeys, include both training and
// held-out samples. Otherwise it returns nil.
func FindMixedSplits(path string, keys []string) *note.Doubt {
	doubt := newSplitDetector(source.File{}, nil).addAll(keys)
	if doubt != nil {
		doubt.Cause, doubt.InArchive = path+": "+doubt.Cause, true
	}
	return doubt
}

// addAll adds keys until one of them raises a doubt, and returns that doubt or nil.
func (d *splitDetector) addAll(keys []string) *note.Doubt {
	for _, key := range keys {
		if doubt := d.add(key); doubt != nil {
			return doubt
		}
	}
	return nil
}

// keepSplitKey adds key to d.splitKeys, unless that is full or has a key with the same words in splitName.
func (d *splitDetector) keepSplitKey(key, splitName string) {
	const maxSplitKeys = 16
	if d.isInSplit || len(d.splitKeys) == maxSplitKeys {
		return
	}
	if words := strings.Join(splitname.Words(splitName), " "); !slices.Contains(d.splitWords, words) {
		d.splitKeys, d.splitWords = append(d.splitKeys, key), append(d.splitWords, words)
	}
}

// add records a sample key. It returns a doubt if that key and an earlier one belong to a training and a held-out split.
func (d *splitDetector) add(key string) *note.Doubt {
	dir, name := path.Split(cleanName(key))
	hasSplit, isKnown := d.dirHasSplit[dir]
	if !isKnown {
		elements := strings.Split(strings.TrimSuffix(dir, "/"), "/")
		hasSplit = slices.ContainsFunc(elements, splitname.NamesOneSplit)
		d.dirHasSplit[dir] = hasSplit
		if hasSplit {
			d.keepSplitKey(key, dir)
		}
		if training, heldOut, found := d.addDir(dir, elements); found {
			return mixedSplitsDoubt(training, heldOut, "directory")
		}
	}
	if hasSplit || d.isInSplit || !splitname.NamesOneSplit(name) {
		return nil
	}
	d.keepSplitKey(key, name)
	if training, heldOut, found := d.names.Add(name); found {
		return mixedSplitsDoubt(training, heldOut, "files")
	}
	return nil
}

// addDir records a new directory, whose path dir ends in a slash and consists of elements. If that reveals two splits, it
// returns a directory of each.
func (d *splitDetector) addDir(dir string, elements []string) (training, heldOut string, found bool) {
	if d.isInSplit {
		i := slices.IndexFunc(elements, splitname.NamesOneSplit)
		if i < 0 || splitname.Keywords[strings.ToLower(elements[i])] == "" {
			return "", "", false
		}
		return d.dirs.Add(dir)
	}
	if training, heldOut, found = d.dirs.AddDirs(dir); found {
		return training, heldOut, true
	}
	// The training classes may have no directory of their own, as with cat/ beside val/cat/.
	if i := slices.IndexFunc(elements, splitname.IsHeldOut); i >= 0 && i+1 < len(elements) && !splitname.HasAny(path.Join(elements[:i]...)) {
		dir = path.Join(slices.Concat(elements[:i], elements[i+1:])...) + "/"
		d.heldOutDirs[dir] = path.Join(elements[:i+1]...)
	}
	_, exists := d.dirHasSplit[dir]
	return strings.TrimSuffix(dir, "/"), d.heldOutDirs[dir], exists && d.heldOutDirs[dir] != ""
}

// findHeldOutDir returns a doubt if a directory such as test/ lies among the classes, and otherwise nil. It must be called
// after the last key has been added, since a later directory can show that the name is a class.
func (d *splitDetector) findHeldOutDir() *note.Doubt {
	if d.isInSplit {
		return nil
	}
	heldOut := splitname.HeldOutDirs(slices.Sorted(maps.Keys(d.dirHasSplit)), "")
	if heldOut == nil {
		return nil
	}
	return &note.Doubt{
		Cause:        fmt.Sprintf("the directory %q seems to be a split, but would be read with the training classes", path.Clean(heldOut[0])),
		Advice:       "to read only the training data, unpack the archive and move that directory out of the dataset",
		MayBeHeldOut: true,
	}
}

// mixedSplitsDoubt returns the doubt for the names of a training and a held-out split. what says what they name.
func mixedSplitsDoubt(training, heldOut, what string) *note.Doubt {
	return &note.Doubt{
		Cause: fmt.Sprintf("the dataset's samples include both %q and %q, which seem to be different splits, "+
			"but a split cannot be selected inside tar archives", training, heldOut),
		Advice: "to read only the training data, unpack the archives and open the training " + what +
			", or open only the archives of that split",
		MayBeHeldOut: true,
	}
}
