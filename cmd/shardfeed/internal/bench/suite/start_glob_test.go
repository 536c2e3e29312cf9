package suite

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// Shards are found in a directory whose name contains glob metacharacters. The shard is a broken symlink, so an error
// that mentions its path proves that it was found.
func TestDirectoryNameWithGlobCharacters(t *testing.T) {
	needs.Symlinks(t)
	dir := filepath.Join(t.TempDir(), "run[12]")
	if runtime.GOOS != "windows" { // which forbids * in names
		dir += "*"
	}
	if err := os.Mkdir(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	shard := filepath.Join(dir, "a.arrow")
	if err := os.Symlink("nothing", shard); err != nil {
		t.Fatal(err)
	}
	for name, read := range map[string]func() error{
		"readRawBatch": func() error { return readRawBatch(&workload.Data{Dir: dir}) },
		"readFiles":    func() error { return readFiles(dir) },
		"dropCache":    func() error { return dropCache(dir) },
	} {
		if name == "dropCache" && !canDropCache {
			continue
		}
		if err := read(); err == nil || !strings.Contains(err.Error(), shard) {
			t.Errorf("%s: error %v, want one that names the shard", name, err)
		}
	}
}
