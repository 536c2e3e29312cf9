//go:build unix && !solaris && !aix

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
	"syscall"
	"testing"
)

func init() { holdLock = lockAndWait }

// lockAndWait runs in a child process. It locks dir, starts a grandchild process that will outlive the child, prints
// the result, and waits until standard input is closed.
func lockAndWait(dir string) {
	if err := Lock(dir); err != nil {
		fmt.Println("error:", err)
		os.Exit(1)
	}
	child := exec.Command("/bin/cat")
	child.Stdin = os.NewFile(3, "input of the child")
	if err := child.Start(); err != nil {
		fmt.Println("error:", err)
		os.Exit(1)
	}
	fmt.Println("locked, child", child.Process.Pid)
	io.Copy(io.Discard, os.Stdin)
	os.Exit(0)
}

// lockInSubprocess tries to lock dir in a child process. It returns the child's first line of output, its PID, and a
// function that kills the child but not the child's descendants.
func lockInSubprocess(t *testing.T, dir string, user *syscall.Credential) (output string, pid int, kill func()) {
	t.Helper()
	cmd := exec.Command("/proc/self/exe")
	if user == nil {
		cmd = exec.Command(os.Args[0])
	}
	cmd.Env = append(os.Environ(), "ATOMICDIR_LOCK="+dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: user}
	childIn, end, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { end.Close() })
	cmd.ExtraFiles = []*os.File{childIn}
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
	childIn.Close()
	kill = func() {
		cmd.Process.Kill()
		cmd.Wait()
		in.Close()
	}
	t.Cleanup(kill)
	output, err = bufio.NewReader(out).ReadString('\n')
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
	kill()
	var child int
	if _, err := fmt.Sscanf(says, "locked, child %d", &child); err != nil || syscall.Kill(child, 0) != nil {
		t.Fatalf("%q: the child has ended (%v)", says, err)
	}
	for range 2 { // Lock is idempotent
		if err := Lock(dir); err != nil {
			t.Error(err)
		}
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

// A lock file owned by another user blocks Lock only while that user holds the lock.
func TestLockFileOwnedByAnotherUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can start a process of another user")
	}
	dir := filepath.Join(t.TempDir(), "dir")
	if err := os.Mkdir(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	for d := dir; d != os.TempDir() && len(d) > 1; d = filepath.Dir(d) {
		if err := os.Chmod(d, 0o777); err != nil {
			t.Fatal(err)
		}
	}
	if err := Lock(dir); err != nil {
		t.Fatal(err)
	}
	nobody := &syscall.Credential{Uid: 65534, Gid: 65534}
	if says, _, _ := lockInSubprocess(t, dir, nobody); !strings.Contains(says, fmt.Sprintf("process %d on ", os.Getpid())) {
		t.Errorf("while root has the lock, another user's process prints %q", says)
	}
	if err := Unlock(dir); err != nil {
		t.Fatal(err)
	}
	says, pid, _ := lockInSubprocess(t, dir, nobody)
	if !strings.HasPrefix(says, "locked") {
		t.Errorf("another user's process prints %q", says)
	}
	if err := Lock(dir); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("process %d on ", pid)) {
		t.Errorf("while another user has the lock: %v", err)
	}
}

// Lock returns an error if the file system does not support locks, or if the lock file is a named pipe, which would
// block when opened.
func TestLockErrors(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mkfifo(filepath.Join(dir, lockName), 0o666); err != nil {
		t.Fatal(err)
	}
	if err := Lock(dir); err == nil || !strings.Contains(err.Error(), filepath.Join(dir, lockName)) {
		t.Errorf("the lock file is a pipe: %v", err)
	}
	defer func(f func(*os.File) error) { flock = f }(flock)
	flock = func(*os.File) error { return errors.ErrUnsupported }
	if err := Lock(t.TempDir()); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("without locks: %v", err)
	}
}
