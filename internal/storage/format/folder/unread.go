package folder

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// AdviceForUnread returns the advice for files that are left out beside those that are read, or "" if it is enough to
// open them separately.
func AdviceForUnread(unread, read []source.File) string {
	var advice []string
	if format.HasHEIC(unread) {
		advice = append(advice, format.HEICAdvice)
		if format.MainMediaType(read) == format.VideoMedia {
			advice = append(advice, "the rows are the videos, which may belong to Live Photos, so move those out too")
		}
	}
	isRareImage := func(f source.File) bool { return slices.Contains(format.PillowExts, format.Ext(f.Name)) }
	if i := slices.IndexFunc(unread, isRareImage); i >= 0 && len(read) > 0 && format.MainMediaType(read) == format.ImageMedia {
		advice = append(advice, fmt.Sprintf("%s images are read together with JPEG or PNG images only if a metadata.csv lists them all, "+
			"so add one, or convert them to PNG and move the originals out", format.Ext(unread[i].Name)))
	}
	return strings.Join(advice, "; ")
}
