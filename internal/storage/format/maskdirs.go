package format

import (
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file finds images and their masks or labels, on disk or in an archive, by their names.

const maxSiblingDirs = 8 // more directories than this are classes

const (
	imageWords = `image|img|photo|rgb|input|frame`
	// targetWords also occur in the names of ordinary classes.
	targetWords = `label|depth|target`
	maskWords   = `mask|annot|segment|trimap|ground.?truth|(^|[-_ ])(gt|seg|ann)(s|fine|coarse)?($|[-_ ])`
)

var (
	imageDirPattern  = lazy.Regexp(`(?i)(^|[-_ ]|jpeg|png|left)(` + imageWords + `)s?(tr|ts)?($|[-_ 0-9])`)
	maskDirPattern   = lazy.Regexp(`(?i)` + maskWords)
	targetDirPattern = lazy.Regexp(`(?i)` + targetWords)
	// classDirPattern matches names that describe the images themselves, such as with_mask or unlabeled.
	classDirPattern = lazy.Regexp(`(?i)(mask|labell?|target)ed|(^|[-_ ])(no|non|with|without)[-_ ]?(mask|label|target)`)
	rolePattern     = lazy.Regexp(`^(` + imageWords + `|` + targetWords + `|mask|annotation|segmentation|seg|gt)s?$`)
	tokenPattern    = lazy.Regexp(`[0-9]+|[^-_ .0-9]+`)
)

// FindMaskDirs returns two directories of which one contains images or arrays, and the other their masks or labels. It
// considers only the files whose names satisfy isSample. relPath returns a file's path below the dataset's root.
func FindMaskDirs(
	files []source.File, relPath func(source.File) string, isSample func(name string) bool, areArrays bool,
) (images, masks *NamedDir, found bool) {
	for depth, names := range dirNamesByDepth(files, relPath, isSample) {
		if len(names) > maxSiblingDirs || !slices.ContainsFunc(names, isMaskDir) {
			continue
		}
		if images, masks, found = findMasksAmong(groupByDirName(FilterByName(files, isSample), relPath, depth), areArrays); found {
			break
		}
	}
	return images, masks, found
}

// isImageDir reports whether a directory's name suggests a model's input images, as JPEGImages does.
func isImageDir(name string) bool { return imageDirPattern().MatchString(name) }

// isMaskDir reports whether a directory's name suggests the masks or labels of images in another directory.
func isMaskDir(name string) bool {
	return (hasMaskWord(name) || targetDirPattern().MatchString(name)) && !classDirPattern().MatchString(name)
}

// hasMaskWord reports whether name contains a word for masks that is rare in the names of classes.
func hasMaskWord(name string) bool { return maskDirPattern().MatchString(name) }

// isImageOrMaskWord reports whether a lowercase word only says that a file is an image or a mask.
func isImageOrMaskWord(word string) bool { return rolePattern().MatchString(word) }

// dirNamesByDepth returns the sorted directory names at each level below the dataset path. It considers only the
// files whose names satisfy include.
func dirNamesByDepth(files []source.File, relPath func(source.File) string, include func(name string) bool) (levels [][]string) {
	namesByDepth := map[int]map[string]bool{}
	lastDir := ""
	for _, f := range files {
		dir, _ := filepath.Split(f.Name)
		if dir == lastDir || !include(f.Name) {
			continue
		}
		lastDir = dir
		for depth, name := range strings.Split(path.Dir(relPath(f)), "/") {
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

// A NamedDir contains the files of all directories that have the same name and depth.
type NamedDir struct {
	Name    string
	Files   []source.File
	parents map[string]bool
}

// groupByDirName groups files by the name of their directory at the given depth below the dataset's path, and sorts the
// groups by that name.
func groupByDirName(files []source.File, relPath func(source.File) string, depth int) []*NamedDir {
	byName := map[string]*NamedDir{}
	dirOf := MemoizeByDir(func(dir string) *NamedDir {
		names := strings.Split(dir, "/")
		if depth >= len(names)-1 {
			return nil
		}
		name := names[depth]
		if byName[name] == nil {
			byName[name] = &NamedDir{Name: name, parents: map[string]bool{}}
		}
		byName[name].parents[path.Join(names[:depth]...)] = true
		return byName[name]
	})
	for _, f := range files {
		if dir := dirOf(relPath(f)); dir != nil {
			dir.Files = append(dir.Files, f)
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b *NamedDir) int { return strings.Compare(a.Name, b.Name) })
}

// findMasksAmong returns two of dirs that contain images and their masks. Arrays have no classes, so if areArrays is set,
// the directory of the images may have any name.
func findMasksAmong(dirs []*NamedDir, areArrays bool) (images, masks *NamedDir, found bool) {
	mayContainImages := func(dir, masks *NamedDir) bool {
		isSplitWithMasks := splitname.HasAny(dir.Name) && (strings.HasPrefix(masks.Name, dir.Name) || hasMaskWord(masks.Name)) // train and annotations
		return !isMaskDir(dir.Name) && (areArrays || isSplitWithMasks || isImageDir(dir.Name))
	}
	for _, masks := range dirs {
		for _, images := range dirs {
			if !isMaskDir(masks.Name) || !mayContainImages(images, masks) {
				continue
			}
			saysMask := hasMaskWord(masks.Name)
			if saysMask && haveOneParentPerImage(images, masks) {
				return images, masks, true
			}
			if !pairUp(images, masks) {
				continue
			}
			// If unrelated directories pair up too, each class may just number its files in the same way.
			unrelated := slices.DeleteFunc(slices.Clone(dirs), func(other *NamedDir) bool {
				return isMaskDir(other.Name) || mayContainImages(other, masks) || !pairUp(images, other)
			})
			if len(unrelated) == 0 || len(unrelated) == 1 && saysMask {
				return images, masks, true
			}
		}
	}
	return nil, nil, false
}

// FindMasksBesideImages returns an image and its mask if most of samples form such pairs within their directories, as 7.png
// or 7_sat.jpg does with 7_mask.png.
func FindMasksBesideImages(samples []source.File) (image, mask string, found bool) {
	// Probe a few hundred names at most first. The stride has no factor in common with the two or three files of a sample.
	stride := 6*(len(samples)/400) + 1
	hasMask := false
	for i := 0; i < len(samples) && !hasMask; i += stride {
		_, hasMask = maskKey(samples[i].Name)
	}
	if !hasMask {
		return "", "", false
	}
	images := map[string]string{}
	for _, f := range samples {
		if key, isMask := maskKey(f.Name); !isMask && !classDirPattern().MatchString(path.Base(f.Name)) {
			images[key] = f.Name
			images[strings.TrimRight(key, "abcdefghijklmnopqrstuvwxyz ")] = f.Name
		}
	}
	pairs := 0
	for _, f := range samples {
		if key, isMask := maskKey(f.Name); isMask && images[key] != "" {
			image, mask, pairs = images[key], f.Name, pairs+1
		}
	}
	return image, mask, 2*(2*pairs) > len(samples)
}

// maskKey returns the directory and the words of a file's name that an image shares with its mask, and whether the name is
// that of a mask.
func maskKey(name string) (key string, isMask bool) {
	dir, base := path.Split(name)
	tokens := tokenPattern().FindAllString(strings.ToLower(TrimExt(base)), -1)
	i := slices.IndexFunc(tokens, isMaskDir)
	if i > 0 {
		tokens = tokens[:i]
	}
	return dir + strings.Join(slices.DeleteFunc(tokens, isImageOrMaskWord), " "), i >= 0 && !classDirPattern().MatchString(base)
}

// haveOneParentPerImage reports whether each image has its own directory with its masks, as in 7/images and 7/masks.
func haveOneParentPerImage(images, masks *NamedDir) bool {
	return len(images.parents) > 1 && len(images.Files) == len(images.parents) && maps.Equal(images.parents, masks.parents)
}

// pairUp reports whether most files of the smaller directory have a counterpart in the other. A mask is named like its
// image, and may add words at the end, as in 7_mask.png or 7_gtFine_color.png.
func pairUp(images, masks *NamedDir) bool {
	isImage := make(map[string]bool, len(images.Files))
	for _, f := range images.Files {
		isImage[strings.Join(identifyingTokens(f.Name, images.Name), " ")] = true
	}
	paired := 0
	for _, f := range masks.Files {
		tokens := identifyingTokens(f.Name, masks.Name)
		endsInWord := func() bool { return len(tokens) > 1 && strings.Trim(tokens[len(tokens)-1], "0123456789") != "" }
		for !isImage[strings.Join(tokens, " ")] && endsInWord() {
			tokens = tokens[:len(tokens)-1]
		}
		if isImage[strings.Join(tokens, " ")] {
			paired++
		}
		if 2*paired > min(len(images.Files), len(masks.Files)) {
			return true
		}
	}
	return false
}

// identifyingTokens returns the words and numbers in the name of a file, without those that only state its role: the name
// of its directory dir, and words such as "img" and "mask".
func identifyingTokens(name, dir string) []string {
	stem := strings.ToLower(TrimExt(path.Base(name)))
	stem = strings.Replace(stem, "_"+strings.ToLower(dir), "_", 1)
	return slices.DeleteFunc(tokenPattern().FindAllString(stem, -1), isImageOrMaskWord)
}
