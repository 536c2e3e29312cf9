package format

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// images are folders of image files. The directories below a folder that the user has named
// are the classes, in the order of their names. If all images lie in the named folders
// themselves, these are the classes, unless there is only one. The rows are in the order of
// torchvision's ImageFolder. Images that lie beside the classes follow, and their label is
// null. If there is a metadata file, that has the rows and the columns.
var images = Format{
	Name:     "images",
	Suffixes: imageEndings,
	With:     []string{"metadata.csv", "metadata.jsonl", "metadata.parquet"},
	Is:       isImage,
	Aside:    func(files []source.File, readme bool, _ []byte) bool { return readme && len(files) <= illustrations },
	Open:     openFolder,
}

// illustrations is how many images may belong to a README.
const illustrations = 10

// isImage reports whether a file is an image. Those without a magic number are found
// by name only.
func isImage(head []byte) bool {
	text := string(head[:min(len(head), 16)])
	return slices.ContainsFunc([]string{"\xff\xd8\xff", "\x89PNG\r\n", "GIF8", "II*\x00", "MM\x00*", "P5\n", "P6\n"}, func(magic string) bool {
		return strings.HasPrefix(text, magic)
	}) || strings.HasPrefix(text, "BM") && len(text) > 9 && text[6:10] == "\x00\x00\x00\x00" || strings.HasPrefix(text, "RIFF") && len(text) > 11 && text[8:12] == "WEBP"
}
