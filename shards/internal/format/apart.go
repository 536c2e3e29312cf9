package format

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// apart returns the error for files of two formats. It suggests those that more likely have the rows.
func apart(a *Format, filesA []source.File, b *Format, filesB []source.File) error {
	likely := filesB
	if !a.IsFolder() && outweighs(filesA, filesB) {
		likely = filesA
	}
	err := fmt.Errorf("%s (%s) and %s (%s) can't be read together: name the files to read, as in '%s'", filesA[0].Name, a.Name, filesB[0].Name, b.Name, PatternOf(likely))
	table := "metadata" + path.Ext(filesB[0].Name)
	if a == &images && metadataFiles[table] != nil {
		err = fmt.Errorf("%w; if it has a row for each image, call it %s, with the names of the images in a column file_name", err, table)
	}
	return err
}

// metaDir matches the files in directories that describe the data, such as meta/ of LeRobot.
var metaDir = regexp.MustCompile(`(^|/)meta(data)?/`)

// InMetaDir reports whether a file lies in a directory with descriptions of the data.
func InMetaDir(f source.File) bool { return metaDir.MatchString(f.Below()) }

// outweighs reports whether a has more data than b.
func outweighs(a, b []source.File) bool {
	weight := func(files []source.File) (bytes int64) {
		for _, f := range files {
			if !InMetaDir(f) {
				bytes += f.Size
			}
		}
		return bytes
	}
	return weight(a) > weight(b)
}

// PatternOf returns a pattern for some files of one format, without those that InMetaDir finds
// beside others.
func PatternOf(files []source.File) string {
	data := slices.DeleteFunc(slices.Clone(files), InMetaDir)
	if len(data) > 0 {
		files = data
	}
	dir, base := path.Split(files[0].Name)
	deep := ""
	for _, f := range files {
		for !strings.HasPrefix(f.Name, dir) {
			dir = dir[:strings.LastIndexByte(dir[:len(dir)-1], '/')+1]
			deep = "**/"
		}
		if strings.Contains(f.Name[len(dir):], "/") {
			deep = "**/"
		}
	}
	ending := path.Ext(base)
	if ending == ".gz" || ending == ".zst" {
		ending = path.Ext(withoutEnding(base)) + ending
	}
	return dir + deep + "*" + ending
}
