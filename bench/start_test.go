package bench

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/bench/workload"
)

// Directory names may contain the special characters of patterns. The shard is
// a broken link, so reading it fails with an error that names it.
func TestSpecialCharacters(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "run[12]*")
	if err := os.Mkdir(dir, 0o777); err != nil {
		t.Skip(err)
	}
	shard := filepath.Join(dir, "a.arrow")
	if err := os.Symlink("nothing", shard); err != nil {
		t.Skip(err)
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
