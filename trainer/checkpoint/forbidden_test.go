package checkpoint

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// An old checkpoint of another user neither prevents a resume nor lets the disk fill up, and may still be the best one.
func TestForbiddenCheckpoint(t *testing.T) {
	needs.Unix(t, "permissions of directories")
	if os.Geteuid() == 0 {
		t.Skip("root may read every directory")
	}
	dir := t.TempDir()
	save := func(step int, metric float64) error { return Save(dir, Checkpoint{Step: step, Metric: &metric}, 1) }
	first := filepath.Join(dir, "step-1")
	if err := errors.Join(save(1, 0.9), os.Chmod(first, 0)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Chmod(first, 0o700) })
	if steps, err := Steps(dir); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("Steps = %v, %v without access to the newest checkpoint; want a permission error", steps, err)
	}
	for i, metric := range []float64{0.5, 0.2, 0.1} {
		if err := save(i+2, metric); !errors.Is(err, ErrCleanup) || !errors.Is(err, fs.ErrPermission) {
			t.Errorf("Save = %v, want ErrCleanup with a permission error", err)
		}
	}
	if steps, err := Steps(dir); err != nil || !slices.Equal(steps, []int{2, 4}) {
		t.Errorf("Steps = %v, %v; want the best readable checkpoint and the latest, [2 4]", steps, err)
	}
	if best, err := readPointerFile(filepath.Join(dir, Best)); err != nil || best != 1 {
		t.Errorf("the best step is %d, %v; want 1", best, err)
	}
}
