package source

import (
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/clutter"
)

// dropClutter separates the clutter, such as a recycle bin, from a sorted listing of the paths or patterns in names.
// It keeps the clutter that one of them names. The result kept may alias files.
func dropClutter(files []File, names []string) (kept, dropped []File) {
	naming := sync.OnceValue(func() []string { return elementsThatNameClutter(names) })
	isSkipped := func(rel string) bool {
		for {
			m := clutter.Find(rel)
			if !m.IsSkipped() || !isNamedBy(naming(), m.Name) {
				return m.IsSkipped()
			}
			_, rel, _ = strings.Cut(rel, m.Name)
		}
	}
	lastDir, isDirSkipped := "", false
	for i := range files {
		f := &files[i]
		slash := strings.LastIndexByte(f.Name, '/') + 1
		dir, base := f.Name[:slash], f.Name[slash:]
		if dir != lastDir {
			lastDir, isDirSkipped = dir, isSkipped(dir)
		}
		isClutter := f.address == "" && (isDirSkipped || isSkipped(base) && !isNeededDocument(files, i))
		if isClutter {
			if dropped == nil {
				kept = append(make([]File, 0, len(files)-1), files[:i]...)
			}
			dropped = append(dropped, *f)
		} else if dropped != nil {
			kept = append(kept, *f)
		}
	}
	if dropped == nil {
		return files, nil
	}
	return kept, dropped
}

// elementsThatNameClutter returns the distinct elements of the given paths that ask for clutter: by its name, or, as
// with hidden files, by its special first character.
func elementsThatNameClutter(names []string) (elements []string) {
	for _, name := range names {
		for element := range strings.FieldsFuncSeq(name, func(r rune) bool { return r == '/' || r == '\\' }) {
			if strings.ContainsAny(element[:1], "._@$#~") || clutter.Find(element).IsSkipped() {
				elements = append(elements, element)
			}
		}
	}
	slices.Sort(elements)
	return slices.Compact(elements)
}

func isNamedBy(elements []string, name string) bool {
	return slices.ContainsFunc(elements, func(element string) bool {
		matches, _ := path.Match(element, name) // an invalid pattern is a literal name
		return matches || element == name
	})
}

// isNeededDocument reports whether files[i] is named like documentation, but must stay in the listing. README.md may
// be a dataset card, and license.txt beside license.jpg is a caption.
func isNeededDocument(files []File, i int) bool {
	name := files[i].Name
	if clutter.Find(path.Base(name)).Kind != clutter.Documentation {
		return false
	}
	stem := strings.TrimSuffix(name, path.Ext(name))
	isSample := func(f File) bool {
		ext, ok := strings.CutPrefix(f.Name, stem+".")
		return ok && slices.Contains(captionedExts, strings.ToLower(ext))
	}
	return path.Ext(name) == ".md" || slices.ContainsFunc(files[max(0, i-2):min(i+3, len(files))], isSample)
}

var captionedExts = strings.Fields("jpg jpeg png webp bmp gif tif tiff wav flac mp3 ogg opus m4a mp4")
