package atomicdir

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

const noDirectory = "none"

// lockAndWait runs in a child process. It locks dir, starts a grandchild process, prints the result, and waits until
// standard input is closed. So does the grandchild, which therefore outlives a killed child.
func lockAndWait(dir string) {
	if dir == noDirectory {
		io.Copy(io.Discard, os.Stdin)
		fmt.Println("the grandchild ends")
		os.Exit(0)
	}
	if err := Lock(dir); err != nil {
		fmt.Println("error:", err)
		os.Exit(1)
	}
	if os.Getenv("ATOMICDIR_NO_GRANDCHILD") == "" {
		child := exec.Command(os.Args[0])
		child.Env = append(os.Environ(), "ATOMICDIR_LOCK="+noDirectory)
		child.Stdin, child.Stdout = os.Stdin, os.Stdout
		if err := child.Start(); err != nil {
			fmt.Println("error:", err)
			os.Exit(1)
		}
	}
	fmt.Println("locked")
	io.Copy(io.Discard, os.Stdin)
	os.Exit(0)
}

// lockInSubprocess tries to lock dir in a child process, whose command is first passed to configure, unless that is
// nil. It returns the child's first line of output, its PID, and a function that kills the child. That function calls
// meanwhile, and then ends the grandchild and returns its output.
func lockInSubprocess(t *testing.T, dir string, configure func(*exec.Cmd)) (output string, pid int, kill func(meanwhile func()) string) {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "ATOMICDIR_LOCK="+dir)
	if configure != nil {
		configure(cmd)
	}
	childIn, in, inErr := os.Pipe()
	out, childOut, outErr := os.Pipe()
	cmd.Stdin, cmd.Stdout = childIn, childOut
	if err := errors.Join(inErr, outErr, cmd.Start(), childIn.Close(), childOut.Close()); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewReader(out)
	kill = func(meanwhile func()) string {
		cmd.Process.Kill()
		cmd.Wait()
		meanwhile()
		in.Close()
		defer out.Close()
		rest, _ := io.ReadAll(lines)
		return string(rest)
	}
	t.Cleanup(func() { kill(func() {}) })
	output, err := lines.ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return output, cmd.Process.Pid, kill
}

// While another process holds the lock, Lock returns an error that identifies that process. Killing the holder
// releases the lock, even if the holder's children are still running.
func TestLockExcludesOtherProcesses(t *testing.T) {
	dir := t.TempDir()
	says, pid, kill := lockInSubprocess(t, dir, nil)
	if !strings.HasPrefix(says, "locked") {
		t.Fatalf("the child process did not acquire the lock: %s", says)
	}
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	if err := Lock(dir); !errors.Is(err, ErrBusy) || !strings.Contains(err.Error(), fmt.Sprintf("process %d on %s since ", pid, host)) || !strings.Contains(err.Error(), dir) {
		t.Errorf("locked by another process: %v", err)
	}
	lastWords := kill(func() {
		for range 2 { // Lock is idempotent
			if err := Lock(dir); err != nil {
				t.Error(err)
			}
		}
	})
	if lastWords != "the grandchild ends\n" {
		t.Errorf("the grandchild printed %q, so it did not outlive the child", lastWords)
	}
	if says, _, _ := lockInSubprocess(t, dir, nil); !strings.Contains(says, fmt.Sprintf("process %d on ", os.Getpid())) {
		t.Errorf("another process prints %q", says)
	}
	for range 2 {
		if err := Unlock(dir); err != nil {
			t.Error(err)
		}
	}
	if says, _, _ := lockInSubprocess(t, dir, nil); !strings.HasPrefix(says, "locked") {
		t.Errorf("after Unlock, another process prints %q", says)
	}
}

// RemoveLocked deletes a directory and releases its lock, so that the directory can be created and locked again.
func TestRemoveLocked(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "busy")
	for range 2 {
		if err := errors.Join(os.MkdirAll(dir, 0o777), Lock(dir)); err != nil {
			t.Fatal(err)
		}
		locks.Lock()
		n := len(locks.files)
		locks.Unlock()
		if err := RemoveLocked(dir); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || len(locks.files) != n-1 {
			t.Errorf("the directory is there: %v; %d locks, were %d", err, len(locks.files), n)
		}
	}
}

func TestRecreatedDirectoryCanBeLockedAgain(t *testing.T) {
	needs.ChangingOpenFiles(t)
	dir := filepath.Join(t.TempDir(), "dir")
	for range 2 {
		if err := os.Mkdir(dir, 0o777); err != nil {
			t.Fatal(err)
		}
		if err := Lock(dir); err != nil {
			t.Fatal(err)
		}
		if says, _, _ := lockInSubprocess(t, dir, nil); !strings.HasPrefix(says, "error: ") {
			t.Errorf("another process prints %q", says)
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLockOnFileSystemWithoutLocks(t *testing.T) {
	defer func(f func(*os.File) error) { flock = f }(flock)
	flock = func(*os.File) error { return errors.ErrUnsupported }
	if err := Lock(t.TempDir()); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("without locks: %v", err)
	}
}
