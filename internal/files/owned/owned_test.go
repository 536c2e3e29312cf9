package owned

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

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

func TestRemoveReportsDirectoryThatCannotBeRemoved(t *testing.T) {
	unremovable := Contents{dirs: []string{filepath.Join(t.TempDir(), "invalid\x00name")}}
	if err := unremovable.Remove(); err == nil {
		t.Error("Remove has succeeded, want an error")
	}
}
