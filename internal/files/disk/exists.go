package disk

import (
	"os"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// Exists reports whether a local file or directory exists, or returns an error if that cannot be determined.
func Exists(name string) (bool, error) {
	_, err := os.Stat(name)
	if fault.IsStorageFailure(err) && !fault.Is(err, syscall.ENAMETOOLONG) { // a long URL or pattern is no local path
		return false, err
	}
	return err == nil, nil
}
