package folder

import (
	"fmt"
	"net/url"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// relativeFileName returns a sample's path starting with its class directory, or relative to the dataset folder if it
// has no class. The result does not change when the folder is moved.
func relativeFileName(f source.File, class string) string {
	name := f.Below()
	if class != "" && !strings.Contains(name, "/") { // the user specified the class directories directly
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

// setFileName stores name in the file_name column of the current row. It returns an error if name is not valid UTF-8.
func setFileName(rows *format.Rows, name string) error {
	if !utf8.ValidString(name) {
		return rows.Err(fmt.Errorf("file name %q is not valid UTF-8; rename the file", name))
	}
	return rows.Set(format.FileName, name)
}
