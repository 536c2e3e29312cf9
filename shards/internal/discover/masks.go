package discover

// This file finds directories of images and of their masks or labels, whose files would become separate rows.

import (
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/array"
	"github.com/shardfeed/shardfeed/shards/internal/format/folder"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

const maxSiblingDirs = 8 // more directories than this are classes

var tokenPattern = lazy.Regexp(`[0-9]+|[^-_ .0-9]+`)

// doubtMasks records a doubt if one directory of d contains images or arrays, and another their masks or labels.
func (s *search) doubtMasks(d *Found) {
	if d.Format == nil || len(d.Files) == 0 {
		return
	}
	isSample, advice := format.IsMediaFile, "add a metadata.csv with the columns file_name and mask_file_name"
	if !d.Format.Folder {
		isSample = func(name string) bool { return array.NPY.HasSuffix(name) || array.NPZ.HasSuffix(name) }
		advice = "save them in one directory with names such as image_0.npy and mask_0.npy"
		if !isSample(d.Files[0].Name) {
			return
		}
	}
	for depth, names := range s.dirNamesByDepth(d.Files, isSample) {
		if len(names) > maxSiblingDirs || !slices.ContainsFunc(names, format.IsMaskDir) || d.Format.Folder && folder.HasMetadata(d.Files) {
			continue
		}
		dirs := s.groupByDirName(format.FilterByName(d.Files, isSample), depth)
		if images, masks, found := findMaskDirs(dirs, !d.Format.Folder); found {
			s.doubt(format.Doubt{
				Cause: fmt.Sprintf("%s: the directory %q seems to contain the masks or labels of %q, but each file would be a separate row",
					s.path, masks.name, images.name),
				Files:  []string{images.files[0].Name, masks.files[0].Name},
				Advice: "to pair images with masks, " + advice,
			})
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

// A namedDir contains the files of all directories that have the same name and depth.
type namedDir struct {
	name    string
	files   []source.File
	parents map[string]bool
}

// groupByDirName groups files by the name of their directory at the given depth below the dataset's path, and sorts the
// groups by that name.
func (s *search) groupByDirName(files []source.File, depth int) []*namedDir {
	byName := map[string]*namedDir{}
	dirOf := format.MemoizeByDir(func(dir string) *namedDir {
		names := strings.Split(dir, "/")
		if depth >= len(names)-1 {
			return nil
		}
		name := names[depth]
		if byName[name] == nil {
			byName[name] = &namedDir{name: name, parents: map[string]bool{}}
		}
		byName[name].parents[path.Join(names[:depth]...)] = true
		return byName[name]
	})
	for _, f := range files {
		if dir := dirOf(s.relPath(f)); dir != nil {
			dir.files = append(dir.files, f)
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b *namedDir) int { return strings.Compare(a.name, b.name) })
}

// findMaskDirs returns two of dirs that contain images and their masks. Arrays have no classes, so if areArrays is set,
// the directory of the images may have any name.
func findMaskDirs(dirs []*namedDir, areArrays bool) (images, masks *namedDir, found bool) {
	mayContainImages := func(dir, masks *namedDir) bool {
		isSplitWithMasks := len(splitsInName(dir.name)) > 0 && strings.HasPrefix(masks.name, dir.name) // train and train_masks
		return !format.IsMaskDir(dir.name) && (areArrays || isSplitWithMasks || format.IsImageDir(dir.name))
	}
	for _, masks := range dirs {
		for _, images := range dirs {
			if !format.IsMaskDir(masks.name) || !mayContainImages(images, masks) {
				continue
			}
			saysMask := format.HasMaskWord(masks.name)
			if saysMask && haveOneParentPerImage(images, masks) {
				return images, masks, true
			}
			if !pairUp(images, masks) {
				continue
			}
			// If unrelated directories pair up too, each class may just number its files in the same way.
			unrelated := slices.DeleteFunc(slices.Clone(dirs), func(other *namedDir) bool {
				return format.IsMaskDir(other.name) || mayContainImages(other, masks) || !pairUp(images, other)
			})
			if len(unrelated) == 0 || len(unrelated) == 1 && saysMask {
				return images, masks, true
			}
		}
	}
	return nil, nil, false
}

// haveOneParentPerImage reports whether each image has its own directory with its masks, as in 7/images and 7/masks.
func haveOneParentPerImage(images, masks *namedDir) bool {
	return len(images.parents) > 1 && len(images.files) == len(images.parents) && maps.Equal(images.parents, masks.parents)
}

// pairUp reports whether most files of the smaller directory have a counterpart in the other. A mask is named like its
// image, and may add words at the end, as in 7_mask.png or 7_gtFine_color.png.
func pairUp(images, masks *namedDir) bool {
	isImage := make(map[string]bool, len(images.files))
	for _, f := range images.files {
		isImage[strings.Join(identifyingTokens(f.Name, images.name), " ")] = true
	}
	paired := 0
	for _, f := range masks.files {
		tokens := identifyingTokens(f.Name, masks.name)
		endsInWord := func() bool { return len(tokens) > 1 && strings.Trim(tokens[len(tokens)-1], digits) != "" }
		for !isImage[strings.Join(tokens, " ")] && endsInWord() {
			tokens = tokens[:len(tokens)-1]
		}
		if isImage[strings.Join(tokens, " ")] {
			paired++
		}
		if 2*paired > min(len(images.files), len(masks.files)) {
			return true
		}
	}
	return false
}

// identifyingTokens returns the words and numbers in the name of a file, without those that only state its role: the name
// of its directory dir, and words such as "img" and "mask".
func identifyingTokens(name, dir string) []string {
	stem := strings.ToLower(format.TrimExt(path.Base(name)))
	stem = strings.Replace(stem, "_"+strings.ToLower(dir), "_", 1)
	return slices.DeleteFunc(tokenPattern().FindAllString(stem, -1), format.IsImageOrMaskWord)
}
