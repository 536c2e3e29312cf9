package all

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// mixedFormatsError returns the error for a dataset that has files in both formats a and b. The message suggests a glob
// pattern for each, beginning with the files that are more likely to be the data. all lists the dataset's files.
func mixedFormatsError(ctx context.Context, all []source.File, a *format.Format, filesA []source.File, b *format.Format, filesB []source.File) error {
	if advice := AdviseListedSamples(filesA, filesB); a.Folder && advice != "" {
		return fmt.Errorf("cannot read files of different formats together: %s (%s) and %s (%s), which seems to list a split; %s",
			filesA[0].Name, a.Name, filesB[0].Name, b.Name, advice)
	}
	likely, other := suggestPattern(ctx, all, a, filesA), suggestPattern(ctx, all, b, filesB)
	prefersB := hasMoreData(filesB, filesA)
	if total := len(filesA) + len(filesB); format.IsSmallMinority(min(len(filesA), len(filesB)), total) {
		prefersB = len(filesB) > len(filesA)
	}
	if a.ImageFolder && areCachesOf(filesB, filesA) {
		prefersB, other = false, other+cacheRemark
	} else if b.ImageFolder && areCachesOf(filesA, filesB) {
		prefersB, likely = true, likely+cacheRemark
	}
	if prefersB {
		likely, other = other, likely
	}
	err := fmt.Errorf("cannot read files of different formats together: %s (%s) and %s (%s); select the files with a pattern such as %s, or else %s",
		filesA[0].Name, a.Name, filesB[0].Name, b.Name, likely, other)
	table := "metadata" + path.Ext(filesB[0].Name)
	if a.ImageFolder && isSidecar(a, table) {
		err = fmt.Errorf("%w; to use the table as metadata for the images, rename it to %s and list the image names in a "+
			"file_name column", err, table)
	}
	return err
}

// AdviseListedSamples says how to read the training samples if they lie in class directories, and lists consists of files such
// as meta/train.json that divide them into splits, as in Food-101. Otherwise it returns "".
func AdviseListedSamples(samples, lists []source.File) string {
	isOther := func(f source.File) bool {
		return format.Ext(f.Name) != ".json" || !format.InMetaDir(f) || !splitname.HasAny(path.Base(f.Name))
	}
	if len(samples) == 0 || slices.ContainsFunc(lists, isOther) || splitname.HasAny(path.Dir(samples[0].Below())) {
		return ""
	}
	first, last := path.Dir(samples[0].Name), path.Dir(samples[len(samples)-1].Name)
	if first == last || path.Dir(first) != path.Dir(last) {
		return ""
	}
	parent := strings.TrimSuffix(samples[0].Name, "/"+path.Base(first)+"/"+path.Base(samples[0].Name))
	return fmt.Sprintf("to read the training samples alone, open '%s' after adding a metadata.csv to it that lists them "+
		"in the column file_name, with their labels in another column", parent)
}

const cacheRemark = ", which may be another program's cache"

// areCachesOf reports whether most of files are named after one of the images, such as a.npy or a_512x512.npz beside
// a.jpg. Other trainers cache decoded images and latents that way.
func areCachesOf(files, images []source.File) bool {
	isImage := make(map[string]bool, len(images))
	for _, f := range images {
		isImage[format.TrimExt(f.Name)] = true
	}
	caches := format.FilterByName(files, func(name string) bool {
		dir, _ := path.Split(name)
		for end := len(name); end > len(dir); end = strings.LastIndexAny(name[:end], "._") {
			if isImage[name[:end]] {
				return true
			}
		}
		return false
	})
	return 2*len(caches) > len(files)
}

// suggestPattern returns a pattern for files, which are those among all in format f, as a message quotes it. For images, it
// includes their captions and their metadata file.
func suggestPattern(ctx context.Context, all []source.File, f *format.Format, files []source.File) string {
	if !f.ImageFolder {
		return format.SuggestByExt(files, all)
	}
	isMetadata := func(name string) bool { return isSidecar(f, name) }
	images := f.Select(ctx, all, slices.DeleteFunc(slices.Clone(files), func(file source.File) bool { return isMetadata(file.Name) }))
	return format.SuggestByExt(images, all, format.FilterByName(all, isMetadata)...)
}

// hasMoreData reports whether the total size of the files in a exceeds that of b, ignoring metadata directories.
func hasMoreData(a, b []source.File) bool {
	weight := func(files []source.File) (bytes int64) {
		for _, f := range files {
			if !format.InMetaDir(f) {
				bytes += f.Size
			}
		}
		return bytes
	}
	return weight(a) > weight(b)
}
