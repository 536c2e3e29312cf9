package all

import (
	"fmt"
	"path"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// mixedFormatsError returns the error for a dataset that has files in both formats a and b. The message suggests a
// glob pattern for the files that are more likely to be the data.
func mixedFormatsError(a *format.Format, filesA []source.File, b *format.Format, filesB []source.File) error {
	likely := filesB
	if !a.Folder && hasMoreData(filesA, filesB) {
		likely = filesA
	}
	err := fmt.Errorf("cannot read files of different formats together: %s (%s) and %s (%s); "+
		"select the files with a pattern such as '%s'", filesA[0].Name, a.Name, filesB[0].Name, b.Name, format.GlobPattern(likely))
	table := "metadata" + path.Ext(filesB[0].Name)
	if a.ImageFolder && isSidecar(a, table) {
		err = fmt.Errorf("%w; to use the table as metadata for the images, rename it to %s and list the image names in a "+
			"file_name column", err, table)
	}
	return err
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
