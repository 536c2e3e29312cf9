package format

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// PlaceholderWarning returns the warning for count placeholders of a cloud drive, the first of which is named first.
func PlaceholderWarning(first string, count int) string {
	return fmt.Sprintf("%s: found %s, such as iCloud Drive, so rows or whole classes may be missing; "+
		"download the files that the placeholders stand for, and then remove any placeholders that remain", SummarizeNames(first, count), clutter.Placeholder)
}

// ClutterWarning returns the warning for count files that are read although they are clutter. The first is named
// first, and m is its match. If differsUnpacked is set, they are in an archive, and a directory would skip them.
func ClutterWarning(first string, count int, m clutter.Match, differsUnpacked bool) string {
	message := fmt.Sprintf("%s: this seems to be %s, but is read as data", SummarizeNames(first, count), m.Kind)
	if differsUnpacked {
		message += ", so the unpacked archive would give other rows"
	}
	return message + fmt.Sprintf("; remove everything named %q from the dataset, or rename it if it is data", m.Name)
}

// IsSkippedInDirectory reports whether a directory's file at the relative path rel is never read.
func IsSkippedInDirectory(rel string) bool {
	return source.IsHidden(rel) || IsAuxiliary(rel) || clutter.Find(rel).IsSkipped()
}
