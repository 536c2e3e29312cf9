package atomicdir

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

func TestWriteFile(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "file")
	for _, c := range []struct {
		content, want string
		opts          FileOptions
	}{
		{"first", "first", FileOptions{KeepOld: true}},
		{"second", "first", FileOptions{KeepOld: true}},
		{"third", "third", FileOptions{Volatile: true}},
		{"4", "4", FileOptions{Perm: 0o600}},
	} {
		if err := WriteFile(name, []byte(c.content), c.opts); err != nil {
			t.Fatal(err)
		}
		got, _ := os.ReadFile(name)
		entries, _ := os.ReadDir(dir)
		if string(got) != c.want || len(entries) != 1 {
			t.Errorf("%+v: got %q, and the files %v", c, got, entries)
		}
	}
	if info, _ := os.Stat(name); info.Mode().Perm() != 0o600 && runtime.GOOS != "windows" {
		t.Errorf("the mode is %v, want 0600", info.Mode())
	}
}

func TestFailedWriteFileLeavesNoTempFile(t *testing.T) {
	temp := t.TempDir()
	err := WriteFile(filepath.Join(temp, "missing", "file"), []byte("text"), FileOptions{TempDir: temp})
	if entries, _ := os.ReadDir(temp); err == nil || len(entries) > 0 {
		t.Errorf("got error %v and files %v, want an error and no files", err, entries)
	}
}
