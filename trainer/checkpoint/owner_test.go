package checkpoint

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// onAnotherMachine calls run as a process would that shares dir with this one, but cannot see its lock.
func onAnotherMachine(t *testing.T, dir string, run func()) {
	t.Helper()
	resolved, err := resolveDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	mine, _ := ownerships.LoadAndDelete(resolved)
	run()
	if err := Unlock(dir); err != nil {
		t.Fatal(err)
	}
	ownerships.Store(resolved, mine)
}

func checkTakenOver(t *testing.T, err error) {
	t.Helper()
	if _, ok := errors.AsType[*takenOverError](err); !ok || errors.Is(err, ErrCleanup) {
		t.Fatalf("got %v, want a fatal error that another run has taken over", err)
	}
}

func checkSteps(t *testing.T, dir string, want ...int) {
	t.Helper()
	if got, err := Steps(dir); err != nil || !slices.Equal(got, want) {
		t.Errorf("Steps = %v, %v; want %v", got, err, want)
	}
}

func TestStalledRunChangesNothingAfterTakeover(t *testing.T) {
	dir := tempDir(t)
	mustSave(t, dir, newCheckpoint(3), 1)
	onAnotherMachine(t, dir, func() { mustSave(t, dir, newCheckpoint(12), 1) })
	onAnotherMachine(t, dir, func() { // a third run finds nothing left to do
		if err := Lock(dir); err != nil {
			t.Fatal(err)
		}
	})
	before := readAllFiles(t, dir)
	checkTakenOver(t, Save(dir, newCheckpoint(4), 1))
	checkTakenOver(t, Save(dir, newAlternateCheckpoint(12), 1))
	checkTakenOver(t, SetMetric(dir, 12, 0.5, 1))
	checkTakenOver(t, Amend(dir, Checkpoint{Step: 12}, 1))
	if !maps.Equal(before, readAllFiles(t, dir)) {
		t.Error("the stalled run has changed the directory")
	}

	// A new run resumes, as the error advises.
	if err := errors.Join(Unlock(dir), verifyCheckpoint(dir, Latest, newCheckpoint(12))); err != nil {
		t.Fatal(err)
	}
	mustSave(t, dir, newCheckpoint(13), 1)
	checkSteps(t, dir, 13)
}

// The run stalls after each file operation of a save in turn. Its successor saves the same step and a later one.
func TestTakeoverDuringSave(t *testing.T) {
	needs.ChangingOpenFiles(t)
	for stallAfter := 1; ; stallAfter++ {
		dir := tempDir(t)
		mustSave(t, dir, newCheckpoint(3), 1)
		s, err := newSaver(dir)
		if err != nil {
			t.Fatal(err)
		}
		var successorFiles map[string]string
		operations := 0
		s.hook = func(_, _ string, f func() error) error {
			err := f()
			if operations++; operations == stallAfter {
				onAnotherMachine(t, dir, func() {
					mustSave(t, dir, newAlternateCheckpoint(4), 2)
					mustSave(t, dir, newCheckpoint(12), 2)
				})
				successorFiles = readAllFiles(t, dir)
			}
			return err
		}
		err = s.save(dir, newCheckpoint(4), 1)
		if successorFiles == nil {
			return
		}
		if !maps.Equal(successorFiles, readAllFiles(t, dir)) {
			t.Errorf("after operation %d, the stalled run has changed the directory (error: %v)", stallAfter, err)
		}
	}
}

func TestRunThatSavesNothingDoesNotStopTheOwner(t *testing.T) {
	dir := tempDir(t)
	mustSave(t, dir, newCheckpoint(1), 1)
	onAnotherMachine(t, dir, func() {
		release, err := Claim(dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := release(); err != nil {
			t.Fatal(err)
		}
	})
	mustSave(t, dir, newCheckpoint(2), 1)
	checkSteps(t, dir, 2)
}

func TestRunContinuesWithoutMarkerFile(t *testing.T) {
	dir := tempDir(t)
	mustSave(t, dir, newCheckpoint(1), 1)
	if err := os.Remove(filepath.Join(dir, ownerFileName)); err != nil {
		t.Fatal(err)
	}
	mustSave(t, dir, newCheckpoint(2), 1)
	checkSteps(t, dir, 2)
}

// The second writer leaves the marker file alone, as an earlier release does.
func TestRunRemovesOnlyCheckpointsThatItKnows(t *testing.T) {
	dir := tempDir(t)
	mustSave(t, dir, newCheckpoint(3), 1)
	if err := (saver{}).save(dir, newCheckpoint(12), 0); err != nil {
		t.Fatal(err)
	}
	mustSave(t, dir, newCheckpoint(4), 1)
	checkSteps(t, dir, 4, 12)
}
