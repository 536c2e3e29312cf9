package suite

import (
	"os"

	"golang.org/x/sys/unix"
)

const canDropCache = true

// dropCache evicts the shard files in dir from the page cache, except for pages that are memory-mapped.
func dropCache(dir string) error {
	names, err := shardFiles(dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		err = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
		f.Close()
		if err != nil {
			return err
		}
	}
	return nil
}
