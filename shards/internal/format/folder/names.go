package folder

import (
	"fmt"
	"net/url"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// fileName returns the path of a sample from its class on, or from its folder if it has no class.
// It stays the same if the folder is moved.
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
func setFileName(rows *format.Rows, name string) error {
	if !utf8.ValidString(name) {
		return rows.Err(fmt.Errorf("file name %q is not valid UTF-8; rename the file", name))
	}
	return rows.Set(format.FileName, name)
}
