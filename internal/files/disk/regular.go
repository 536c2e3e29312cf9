package disk

import (
	"io/fs"
	"runtime"
)

// IsFile reports whether info describes a file with ordinary contents. On Windows, that includes a file with a reparse
// tag, such as one in OneDrive, which Go calls irregular.
func IsFile(info fs.FileInfo) bool {
	kind := info.Mode().Type()
	return kind == 0 || runtime.GOOS == "windows" && kind == fs.ModeIrregular
}
