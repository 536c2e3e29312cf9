package checkpoint

import (
	"bufio"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// TestSaveElsewhere is not a real test. TestLocked runs it as a subprocess, which saves a checkpoint and then stays
// alive to hold the directory lock.
func TestSaveElsewhere(t *testing.T) {
	dir := os.Getenv("CHECKPOINT_DIR")
	if dir == "" {
		t.Skip("TestLocked starts it")
	}
	fmt.Println("error:", Save(dir, newAlternateCheckpoint(7), 1))
	bufio.NewReader(os.Stdin).ReadByte() // block until stdin is closed
}

// saveInSubprocess saves step 7 in a subprocess and returns the text of Save's error, or "<nil>". The subprocess
// keeps running until kill is called.
func saveInSubprocess(t *testing.T, dir string) (errText string, kill func()) {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^TestSaveElsewhere$")
	cmd.Env = append(os.Environ(), "CHECKPOINT_DIR="+dir)
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	kill = func() {
		cmd.Process.Kill()
		cmd.Wait()
		in.Close()
	}
	t.Cleanup(kill)
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if errText, ok := strings.CutPrefix(lines.Text(), "error: "); ok {
			return errText, kill
		}
	}
	t.Fatal("no output from the other process")
	return "", nil
}

// Saving a checkpoint locks its directory against changes by other processes. The lock is released by Unlock or when
// the process exits, even if it is killed.
func TestLocked(t *testing.T) {
	t.Parallel() // most of the time is spent waiting for locks
	dir := tempDir(t)
	errText, kill := saveInSubprocess(t, dir)
	if errText != "<nil>" {
		t.Fatal(errText)
	}
	if err := errors.Join(os.Mkdir(filepath.Join(dir, ".tmp-step-8"), 0o777), os.WriteFile(filepath.Join(dir, ".tmp-step-8", "half"), nil, 0o666)); err != nil {
		t.Fatal(err)
	}
	before := readAllFiles(t, dir)
	for name, f := range map[string]func() error{
		"Save":      func() error { return Save(dir, newCheckpoint(7), 1) },
		"SetMetric": func() error { return SetMetric(dir, 7, 0.5, 1) },
		"Lock":      func() error { return Lock(dir) },
	} {
		if err := f(); err == nil || errors.Is(err, ErrCleanup) || !strings.Contains(err.Error(), dir+" is in use") {
			t.Errorf("%s = %v, want an error that the directory is in use", name, err)
		}
	}
	if after := readAllFiles(t, dir); !maps.Equal(before, after) {
		t.Errorf("there were %q, now there are %q", slices.Sorted(maps.Keys(before)), slices.Sorted(maps.Keys(after)))
	}
	kill()
	mustSave(t, dir, newCheckpoint(8), 1)
	if errText, _ := saveInSubprocess(t, dir); !strings.Contains(errText, fmt.Sprintf("process %d on ", os.Getpid())) {
		t.Errorf("Save in a subprocess = %s, want an error that names this process", errText)
	}
	if err := Unlock(dir); err != nil {
		t.Error(err)
	}
	if errText, _ := saveInSubprocess(t, dir); errText != "<nil>" {
		t.Errorf("Save in a subprocess failed after Unlock: %s", errText)
	}
}

// Lock creates the directory if necessary, and leaves nothing in it except the lock and the marker file.
func TestLockCreatesDirectory(t *testing.T) {
	dir := filepath.Join(tempDir(t), "new", "dir")
	if err := Lock(dir); err != nil {
		t.Error(err)
	}
	if got := listDir(t, dir); len(got) > 0 {
		t.Errorf("Lock left files behind: %v", got)
	}
	mustSave(t, dir, newCheckpoint(1), 0)
}

func TestSaveReportsReadOnlyFileSystem(t *testing.T) {
	dir := tempDir(t)
	readOnly := saver{hook: func(string, string, func() error) error { return syscall.EROFS }}
	err := readOnly.save(dir, newCheckpoint(1), 0)
	if want := "cannot write to directory " + dir; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("save on a read-only file system = %v, want %q", err, want)
	}
}
