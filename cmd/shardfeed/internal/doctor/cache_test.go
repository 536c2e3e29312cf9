package doctor

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

func TestCacheSizeLimitOnNearlyFullDisk(t *testing.T) {
	defer func() { cachedir.DiskFree = disk.Free }()
	cachedir.DiskFree = func(string) (free, size int64) { return 800e9, 10e12 }
	if c := defaultBudgetCheck("", 0); c.Status != note || !strings.HasPrefix(c.Found, "400 GB (after reserving 400 GB") {
		t.Errorf("if other programs fill the disk: got %+v, want a note with a limit of 400 GB", c)
	}
	if c := defaultBudgetCheck("", 5e12); c.Status != ok {
		t.Errorf("if the cache fills the disk: got %+v, want status ok", c)
	}
}
