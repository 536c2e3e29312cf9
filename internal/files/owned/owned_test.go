package owned

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// On Windows, the attempt to remove an open directory fails with a different error than "not empty".
func TestRemoveKeepsOpenDirectoryWithForeignFile(t *testing.T) {
	dir := t.TempDir()
	ours, foreign := filepath.Join(dir, "ours"), filepath.Join(dir, "foreign")
	if err := errors.Join(os.WriteFile(ours, nil, 0o666), os.WriteFile(foreign, nil, 0o666)); err != nil {
		t.Fatal(err)
	}
	listing, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer listing.Close()

	if err := Match("ours").List(dir).Remove(); err != nil {
		t.Errorf("Remove: %v", err)
	}
	if _, err := os.Stat(ours); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the matching file was not removed: Stat returned %v", err)
	}
	if _, err := os.Stat(foreign); err != nil {
		t.Errorf("the foreign file was not kept: %v", err)
	}
}

// Windows cannot remove an empty directory until the program that lists it has closed it.
func TestRemoveWaitsUntilEmptyDirectoryIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		listing, err := os.Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer listing.Close()
		// The fake clock advances only while Remove waits to try again.
		defer time.AfterFunc(time.Second, func() { listing.Close() }).Stop()

		if err := Match("ours").List(dir).Remove(); err != nil {
			t.Errorf("Remove: %v", err)
		}
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the directory was not removed: Stat returned %v", err)
		}
	})
}

func TestRemoveReportsDirectoryThatCannotBeRemoved(t *testing.T) {
	unremovable := Contents{dirs: []string{filepath.Join(t.TempDir(), "invalid\x00name")}}
	if err := unremovable.Remove(); err == nil {
		t.Error("Remove has succeeded, want an error")
	}
}
