package discover

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestSnapshotOnAnotherMachine checks that a snapshot from another host ignores modification times, but still detects
// a changed file size. A pickled Dataset may be sent to machines whose copies of the files have different timestamps.
func TestSnapshotOnAnotherMachine(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a.jsonl")
	find := func(content string, modified int64, snapshot []byte) ([]byte, error) {
		if err := errors.Join(os.WriteFile(file, []byte(content), 0o666), os.Chtimes(file, time.Time{}, time.Unix(modified, 0))); err != nil {
			t.Fatal(err)
		}
		found, err := Find(t.Context(), file, Options{Unread: func(string) {}, Snapshot: snapshot})
		if err != nil {
			return nil, err
		}
		return found.Snapshot, nil
	}
	here, err := find(`{"a": 1}`, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	other, err := parseSnapshot(here)
	if err != nil {
		t.Fatal(err)
	}
	other.Host++
	if _, err := find(`{"a": 1}`, 2, other.encode()); err != nil {
		t.Errorf("a copy on another machine: %v", err)
	}
	if _, err := find(`{"a": 1}`, 2, here); !errors.Is(err, ErrChanged) {
		t.Errorf("different modification time on this machine: got %v, want ErrChanged", err)
	}
	if _, err := find(`{"a": 10}`, 1, other.encode()); !errors.Is(err, ErrChanged) {
		t.Errorf("different size on another machine: got %v, want ErrChanged", err)
	}
	if _, err := find(`{"a": 1}`, 1, here[:len(here)-1]); err == nil {
		t.Error("a truncated snapshot is accepted")
	}
}
