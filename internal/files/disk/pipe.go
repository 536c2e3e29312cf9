package disk

import (
	"io/fs"
	"os"
)

// IsPipe reports whether path is a pipe or another special file that cannot be read twice.
func IsPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().Type()&^fs.ModeDir != 0
}
