package discover

import (
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

var partialSplit = lazy.Regexp(`^hf://.*@.*parquet/(.*/)?partial(-[^/]+)?/`)

// checkPartialConversion records a doubt if any of files is in a split that the Hugging Face Hub has only partially
// converted to Parquet.
func (s *search) checkPartialConversion(files []source.File) {
	if len(files) == 0 || !strings.HasPrefix(files[0].Name, "hf://") {
		return
	}
	for i := range files {
		if name := files[i].Name; strings.Contains(name, "/partial") && partialSplit().MatchString(name) {
			s.doubt(note.Doubt{
				Cause:  partialSplit().FindString(name) + " is partial: the Hub converts only the first 5 GB of a large split to Parquet",
				Advice: "to read all rows, open the dataset's original files instead",
			})
			return
		}
	}
}
