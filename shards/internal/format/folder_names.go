package format

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// FileName is the column that folders have only with Options.FileNames.
const FileName = "file_name"

// HasFileNames reports whether the format offers the column FileName.
func (f *Format) HasFileNames() bool { return f.IsFolder() || f == &zips }

// WithFileName returns the columns of a folder with FileName.
func WithFileName(columns []Stored) []Stored {
	if slices.ContainsFunc(columns, func(c Stored) bool { return c.Name == FileName }) {
		return columns
	}
	return slices.Concat(columns, Store([]Column{bytesColumn(FileName, ipcfile.Text)}))
}

// fileName returns the path of a sample from its class on, or from its folder if it has no class.
// It doesn't depend on where the folder lies.
func fileName(f source.File, class string) string {
	name := f.Below()
	if class != "" && !strings.Contains(name, "/") { // the user has named the directories of the classes
		name = class + "/" + name
	}
	if strings.HasPrefix(f.Name, "http://") || strings.HasPrefix(f.Name, "https://") {
		plain, err := url.PathUnescape(name)
		if err == nil {
			return plain
		}
	}
	return name
}

// setFileName sets the column FileName.
func setFileName(rows *Rows, name string) error {
	if !utf8.ValidString(name) {
		return rows.Err(fmt.Errorf("the name %q isn't UTF-8: rename the file", name))
	}
	return rows.Set(FileName, name)
}
