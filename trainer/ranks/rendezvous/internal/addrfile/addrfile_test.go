package addrfile

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

func newFileWithAddr(addr string) File {
	n := New("node7", 4711)
	n.Addr = addr
	return n
}

func mustWriteFile(t *testing.T, n File, path string) {
	t.Helper()
	if err := n.Write(path); err != nil {
		t.Fatal(err)
	}
}

func TestWriteReadAndRemove(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "run")
	first, second := newFileWithAddr("127.0.0.1:1"), newFileWithAddr("node7:2")
	if first.Secret == second.Secret {
		t.Fatal("two runs have one secret")
	}
	for _, n := range []File{first, second} {
		mustWriteFile(t, n, path)
		if got, err := Read(path); err != nil || got != n {
			t.Errorf("%+v, %v, want %+v", got, err, n)
		}
	}
	if info, err := os.Stat(path); err != nil || runtime.GOOS != "windows" && info.Mode() != 0o600 {
		t.Errorf("file info = %+v (error %v), want mode 0600", info, err)
	}
	// Remove does not delete a file that another run wrote.
	if err := first.Remove(path); err != nil {
		t.Error(err)
	}
	if got, err := Read(path); err != nil || got != second {
		t.Errorf("Read = %+v, %v, want the second run's file", got, err)
	}
	if err := errors.Join(second.Remove(path), second.Remove(path)); err != nil {
		t.Error(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("%v, %v: something is left", left, err)
	}
	if err := first.Write(filepath.Join(dir, "none", "run")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without a folder: %v", err)
	}
	// If the path is a directory, Write fails and leaves no temporary file.
	if err := os.MkdirAll(filepath.Join(dir, "folder", "full"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := first.Write(filepath.Join(dir, "folder")); err == nil {
		t.Error("a folder was replaced")
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
		t.Errorf("directory entries = %v (error %v), want no temporary file", left, err)
	}
}

func TestReadErrors(t *testing.T) {
	dir := t.TempDir()
	good, err := json.Marshal(newFileWithAddr("node7:1"))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		text string
		is   error
		want string
	}{
		{"", fs.ErrNotExist, "does not exist"},
		{"import torch\n", ErrInvalid, `is not a valid rendezvous file: unrecognized rendezvous data starting with "import torch\n"`},
		{"\x05\x00\x00\x00init/", ErrInvalid, "data starting with"}, // PyTorch's FileStore
		{"{}", ErrInvalid, "data starting with"},
		{string(good[:len(good)-1]), ErrInvalid, "data starting with"},
		{string(good) + strings.Repeat(" ", maxSize), ErrInvalid, "size limit of 4096 bytes"},
		{strings.Replace(string(good), "rendezvous 1", "rendezvous 2", 1), ErrInvalid, "rendezvous 2"},
		{strings.Replace(string(good), "node7:1", "node7", 1), ErrInvalid, `invalid address "node7": must be host:port`},
		{strings.Replace(string(good), "node7:1", ":1", 1), ErrInvalid, `invalid address ":1": must be host:port`},
		{strings.Replace(string(good), "node7:1", "node7:0", 1), ErrInvalid, `invalid address "node7:0": must be host:port`},
		{`{"Format":"shardfeed rendezvous 1","Addr":"a:1","Secret":"x"}`, ErrInvalid, "secret has 1 bytes"},
	} {
		path := filepath.Join(dir, "run")
		if err := os.WriteFile(path, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if n, err := Read(path); !errors.Is(err, c.is) || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), c.want) || n != (File{}) {
			t.Errorf("%.40q: %+v, %v, want %q", c.text, n, err, c.want)
		}
	}
	if _, err := Read(filepath.Join(dir, "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
	if _, err := Read(dir); !errors.Is(err, ErrInvalid) {
		t.Errorf("a folder: %v", err)
	}
}

func TestReadRejectsFileOwnedByAnotherUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give a file to another user")
	}
	path := filepath.Join(t.TempDir(), "run")
	mustWriteFile(t, newFileWithAddr("127.0.0.1:1"), path)
	if err := os.Chown(path, 65534, -1); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(path); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), "owned by a different user (uid 65534)") {
		t.Error(err)
	}
}

// Read never sees a partially written file, even while two goroutines keep replacing the file.
func TestWriteIsAtomic(t *testing.T) {
	path := filepath.Join(t.TempDir(), "run")
	mustWriteFile(t, newFileWithAddr("node7:1"), path)
	done := make(chan error)
	for range 2 {
		go func() {
			var err error
			for i := 0; i < 100 && err == nil; i++ {
				err = newFileWithAddr("node7:2").Write(path)
			}
			done <- err
		}()
	}
	for writers := 2; writers > 0; {
		select {
		case err := <-done:
			if writers--; err != nil && runtime.GOOS != "windows" { // Windows can't replace open files
				t.Error(err)
			}
		default:
			if _, err := Read(path); err != nil && runtime.GOOS != "windows" {
				t.Fatal(err)
			}
		}
	}
}

func TestWatchRestoresDeletedFileAndDetectsReplacement(t *testing.T) {
	path := filepath.Join(t.TempDir(), "run")
	own, other := newFileWithAddr("node7:1"), newFileWithAddr("node8:1")
	ctx, cancel := context.WithTimeout(t.Context(), timeouts.Hang)
	defer cancel()
	watched := make(chan File, 1)
	watch := func(keep bool) {
		n, replaced := own.Watch(ctx, path, keep)
		if replaced == (n == File{}) {
			t.Errorf("Watch = %+v, %v, want a nonzero File if and only if it reports a replacement", n, replaced)
		}
		watched <- n
	}
	go watch(true)
	for ctx.Err() == nil {
		if n, err := Read(path); err == nil && n == own {
			break // Watch has restored the file
		}
	}
	mustWriteFile(t, other, path)
	if n := <-watched; n != other {
		t.Errorf("%+v, want %+v", n, other)
	}
	// If restore is false, Watch does not recreate the file.
	if err := other.Remove(path); err != nil {
		t.Fatal(err)
	}
	ctx, cancel = context.WithTimeout(t.Context(), 3*pollInterval)
	defer cancel()
	if n, replaced := own.Watch(ctx, path, false); replaced {
		t.Errorf("Watch reported that the deleted file was replaced by %+v", n)
	}
	if _, err := Read(path); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
}

func FuzzParse(f *testing.F) {
	good, err := json.Marshal(newFileWithAddr("[::1]:65535"))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(good)
	f.Add([]byte("{}"))
	f.Add([]byte(`{"Format":"shardfeed rendezvous 1","Addr":"a:99999","Secret":"0123456789abcdef","PID":-1}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		n, err := Parse(text)
		if err != nil {
			if n != (File{}) {
				t.Errorf("%+v beside %v", n, err)
			}
			return
		}
		again, err := json.Marshal(n)
		if err != nil {
			t.Skip(err) // JSON cannot represent the year
		}
		if len(again) <= maxSize {
			if got, err := Parse(again); err != nil || got.Addr != n.Addr || got.Secret != n.Secret || got.PID != n.PID {
				t.Errorf("%+v, then %+v, %v", n, got, err)
			}
		}
	})
}
