package atomicdir

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// A lock file owned by another user blocks Lock only while that user holds the lock.
func TestLockFileOwnedByAnotherUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can start a process of another user")
	}
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	opened, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()
	if err := Lock(dir); err != nil {
		t.Fatal(err)
	}
	// The other user may be unable to enter the parents of dir, so it reaches dir through /proc.
	const inheritedDir = "/proc/self/fd/3"
	nobody := func(cmd *exec.Cmd) {
		cmd.ExtraFiles = []*os.File{opened}
		cmd.Env = append(cmd.Env, testenv.AsNobody, "ATOMICDIR_NO_GRANDCHILD=1") // that user may be unable to start the binary
	}
	if says, _, _ := lockInSubprocess(t, inheritedDir, nobody); !strings.Contains(says, fmt.Sprintf("process %d on ", os.Getpid())) {
		t.Errorf("while root has the lock, another user's process prints %q", says)
	}
	if err := Unlock(dir); err != nil {
		t.Fatal(err)
	}
	says, pid, _ := lockInSubprocess(t, inheritedDir, nobody)
	if !strings.HasPrefix(says, "locked") {
		t.Errorf("another user's process prints %q", says)
	}
	if err := Lock(dir); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("process %d on ", pid)) {
		t.Errorf("while another user has the lock: %v", err)
	}
}

// Opening a named pipe would block.
func TestLockFileIsNamedPipe(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mkfifo(filepath.Join(dir, lockName), 0o666); err != nil {
		t.Fatal(err)
	}
	if err := Lock(dir); err == nil || !strings.Contains(err.Error(), filepath.Join(dir, lockName)) {
		t.Errorf("the lock file is a pipe: %v", err)
	}
}
