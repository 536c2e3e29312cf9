package disk

import (
	"crypto/sha256"
	"fmt"
	"os"
)

// Stamp returns a hash of the sizes and times of files. On Linux and macOS it changes if a file is
// written or replaced, even if its size and modification time are kept. It also changes with a file's
// permissions. It is the same on all machines that mount the files, under any path.
func Stamp(names ...string) (string, error) {
	hash := sha256.New()
	for _, name := range names {
		info, err := os.Stat(name)
		if err != nil {
			return "", err
		}
		v := VersionOf(info)
		fmt.Fprintln(hash, v.Size, v.Modified, v.Changed)
	}
	return fmt.Sprintf("%.16x", hash.Sum(nil)), nil
}
