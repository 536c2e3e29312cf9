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
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestMain runs the tests, unless ATOMICDIR_HOLD or ATOMICDIR_LOCK is set. In that case, the binary acts as a helper
// process that locks a directory until its standard input is closed.
func TestMain(m *testing.M) {
	if target := os.Getenv("ATOMICDIR_HOLD"); target != "" {
		d, err := New(target)
		if err != nil {
			fmt.Println("error:", err)
			os.Exit(1)
		}
		fmt.Println(d.Name)
		io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}
	lockTimeout = 0
	if dir := os.Getenv("ATOMICDIR_LOCK"); dir != "" {
		lockAndWait(dir)
	}
	// With -race, each process would wait a second before it exits.
	os.Setenv("GORACE", "atexit_sleep_ms=10 "+os.Getenv("GORACE"))
	os.Exit(m.Run())
}

func newDirWithFile(t *testing.T, target string) *Dir {
	t.Helper()
	d, err := New(target)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(d.Name, "file"), []byte("content"), 0o666); err != nil {
		t.Fatal(err)
	}
	return d
}

func listDir(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func TestRename(t *testing.T) {
	for _, target := range []string{"new", "empty", "deep/deeper/new"} {
		t.Chdir(t.TempDir())
		if err := os.Mkdir("empty", 0o777); err != nil {
			t.Fatal(err)
		}
		d := newDirWithFile(t, target)
		if _, err := os.Stat(filepath.Join(target, "file")); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s exists before Rename: %v", target, err)
		}
		if err := d.Rename(target); err != nil {
			t.Error(err)
		}
		if got, err := os.ReadFile(filepath.Join(target, "file")); string(got) != "content" {
			t.Errorf("%s: after Rename, ReadFile = %q, %v; want the written content", target, got, err)
		}
		for _, name := range listDir(t, filepath.Dir(target)) {
			if strings.HasPrefix(name, ".") {
				t.Errorf("%s is left", name)
			}
		}
	}
}

// Rename returns fs.ErrExist if a file, a non-empty directory or a symbolic link was created at the target path in
// the meantime.
func TestRenameDoesNotReplaceExistingTarget(t *testing.T) {
	for what, create := range map[string]func(target string) error{
		"file":      func(target string) error { return os.WriteFile(target, []byte("mine"), 0o666) },
		"directory": func(target string) error { return os.MkdirAll(filepath.Join(target, "mine"), 0o777) },
		"link":      func(target string) error { return os.Symlink(t.TempDir(), target) },
	} {
		if what == "link" && !needs.HasSymlinks(t) {
			continue
		}
		parent := t.TempDir()
		target := filepath.Join(parent, "target")
		d := newDirWithFile(t, target)
		if err := create(target); err != nil {
			t.Fatal(err)
		}
		if err := d.Rename(target); !errors.Is(err, fs.ErrExist) || !strings.Contains(err.Error(), target) {
			t.Errorf("the target is a %s: %v", what, err)
		}
		if err := d.Remove(); err != nil {
			t.Error(err)
		}
		if got := listDir(t, parent); len(got) != 1 || got[0] != "target" {
			t.Errorf("the target is a %s: %q is left", what, got)
		}
	}
}

func TestRemoveIsIdempotent(t *testing.T) {
	parent := t.TempDir()
	d := newDirWithFile(t, filepath.Join(parent, "target"))
	for range 2 {
		if err := d.Remove(); err != nil {
			t.Error(err)
		}
	}
	if got := listDir(t, parent); len(got) > 0 {
		t.Errorf("%q is left", got)
	}
}

func TestNewFailsIfParentIsAFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o666); err != nil {
		t.Fatal(err)
	}
	for _, target := range []string{filepath.Join(file, "target"), filepath.Join(file, "deep", "target")} {
		if _, err := New(target); err == nil || !strings.Contains(err.Error(), file) {
			t.Errorf("%s: %v, want an error that names the file", target, err)
		}
	}
}

// New removes the temporary directories that killed processes left behind. It keeps those that belong to running
// processes or to other targets.
func TestNewRemovesAbandonedTempDirs(t *testing.T) {
	parent := t.TempDir()
	target := filepath.Join(parent, "target")
	others := []string{
		".target2.tmp-0123abcd", ".target.tmp", "target.tmp-0123abcd", // names that belong to other targets
		".target.tmp-notes", ".target.tmp-0123abcde", ".target.tmp-x.tmp-0123abcd", // names that New never uses
	}
	for _, other := range others {
		if err := os.Mkdir(filepath.Join(parent, other), 0o777); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(parent, ".target.tmp-0123abcd"), nil, 0o666); err != nil {
		t.Fatal(err)
	}
	before := listDir(t, parent)

	killed, lives := startHolderProcess(t, target), startHolderProcess(t, target)
	if got := listDir(t, parent); len(got) != len(before)+2 {
		t.Fatalf("got entries %q, want a new directory for each of the two processes", got)
	}
	killed.stop()
	d := newDirWithFile(t, target)
	if _, err := os.Stat(killed.name); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the directory of a killed process remains: %v", err)
	}
	if _, err := os.Stat(lives.name); err != nil {
		t.Errorf("the directory of a living process: %v", err)
	}
	lives.stop()
	if err := d.Rename(target); err != nil {
		t.Error(err)
	}
	newDirWithFile(t, target).Remove()
	if got := listDir(t, parent); len(got) != len(before)+1 {
		t.Errorf("%q is left, before there were %q", got, before)
	}
}

type holderProcess struct {
	name string // the path of the process's temporary directory
	stop func()
}

// startHolderProcess starts a child process that creates and locks a temporary directory for target. The result's
// stop function kills the process.
func startHolderProcess(t *testing.T, target string) holderProcess {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "ATOMICDIR_HOLD="+target)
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
	stop := sync.OnceFunc(func() {
		cmd.Process.Kill()
		cmd.Wait()
		in.Close()
	})
	t.Cleanup(stop)
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil || !strings.HasPrefix(line, filepath.Dir(target)) {
		t.Fatalf("the child process printed %q (error %v), want its temporary directory", line, err)
	}
	return holderProcess{strings.TrimSpace(line), stop}
}

// On NFS, other machines see locks on files, but not locks on directories. New must therefore lock a file, so that
// another writer does not remove the temporary directory as abandoned.
func TestNewKeepsActiveTempDirsOnNFS(t *testing.T) {
	defer func(f func(*os.File) error) { flock = f }(flock)
	local := flock
	flock = func(f *os.File) error {
		if info, err := f.Stat(); err != nil || info.IsDir() {
			return err
		}
		return local(f)
	}
	target := filepath.Join(t.TempDir(), "target")
	theirs, ours := newDirWithFile(t, target), newDirWithFile(t, target)
	if err := errors.Join(ours.Remove(), theirs.Rename(target)); err != nil {
		t.Error(err)
	}
	if got := listDir(t, target); len(got) != 1 || got[0] != "file" {
		t.Errorf("the target holds %q", got)
	}
}

// On a file system without locks, New keeps the temporary directories of other writers, and Rename and Remove still
// work.
func TestDirWorksWithoutFileLocking(t *testing.T) {
	defer func(f func(*os.File) error) { flock = f }(flock)
	flock = func(*os.File) error { return errors.ErrUnsupported }
	target := filepath.Join(t.TempDir(), "target")
	first, second := newDirWithFile(t, target), newDirWithFile(t, target)
	if err := errors.Join(first.Rename(target), second.Remove()); err != nil {
		t.Error(err)
	}
	if got := listDir(t, target); len(got) != 1 || got[0] != "file" {
		t.Errorf("the target holds %q", got)
	}
}

// If many goroutines write to the same target, exactly one succeeds. The rest get fs.ErrExist and leave no files
// behind.
func TestOnlyOneConcurrentRenameSucceeds(t *testing.T) {
	parent := t.TempDir()
	target := filepath.Join(parent, "target")
	var won atomic.Int64
	var all sync.WaitGroup
	for range 20 {
		all.Go(func() {
			d, err := New(target)
			if err != nil {
				t.Error(err)
				return
			}
			if err = os.WriteFile(filepath.Join(d.Name, "file"), nil, 0o666); err == nil {
				err = d.Rename(target)
			}
			if err == nil {
				won.Add(1)
				return
			}
			if !errors.Is(err, fs.ErrExist) {
				t.Error(err)
			}
			if err := d.Remove(); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if got := listDir(t, parent); won.Load() != 1 || len(got) != 1 {
		t.Errorf("%d succeeded and %q exists, want one", won.Load(), got)
	}
}
