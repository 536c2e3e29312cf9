//go:build !linux

package disk

import (
	"fmt"
	"io/fs"
)

// Version returns a text that changes with a file's size or modification time.
func Version(info fs.FileInfo) string { return fmt.Sprint(info.Size(), info.ModTime().UnixNano()) }
