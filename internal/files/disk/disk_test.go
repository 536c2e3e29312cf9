package disk

import (
	"path/filepath"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestFreeSpaceAndSharedFileSystemDetection(t *testing.T) {
	dir := t.TempDir()
	if free, size := Free(dir); free <= 0 || size > 0 && free > size {
		t.Errorf("%d of %d bytes are free", free, size)
	}
	if Shared(filepath.Join(dir, "not", "there")) != Shared(dir) {
		t.Error("a missing directory isn't on the file system of the one above it")
	}
}
