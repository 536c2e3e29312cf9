package cache

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/filelock"
	"github.com/shardfeed/shardfeed/internal/platform/portable"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// Without a shared ledger, only a lock on the entry's tag tells other processes that they must not evict it again.
func TestEvictedEntryIsPinnedWhileItIsOpenedAgain(t *testing.T) {
	needs.Unix(t, "pins that are locks")
	t.Setenv(portable.Variable, "1")
	dir := filepath.ToSlash(filepath.Join(t.TempDir(), "csv-0000000000000000"))
	createEntry := func() error { return cachedir.Record(dir, "data.csv", "", nil) }
	attempts := 0
	_, err := retryIfEvicted(func() (mapped.Reader, error) {
		if attempts++; attempts == 1 {
			return nil, evictedError{dir: dir, createEntry: createEntry}
		}
		if err := createEntry(); err != nil {
			return nil, err
		}
		release, err := filelock.TryLockExisting(filepath.Join(dir, "CACHEDIR.TAG"), filelock.Exclusive)
		release()
		return nil, err
	})
	if !errors.Is(err, filelock.ErrBusy) {
		t.Errorf("locking the tag during the second attempt returned %v, want ErrBusy", err)
	}
}
