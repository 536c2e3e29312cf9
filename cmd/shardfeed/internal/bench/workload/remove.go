package workload

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/owned"
)

// layout matches the files in a workload directory: the shards, and the copy that the benchmark makes for MosaicML
// Streaming. That copy is in a hidden directory, so that opening the shards does not warn about it.
var layout = owned.Match(owned.Table + `|\.?mds/(index\.json|shard\.\d{5,}\.mds)?`)

// Remove removes all shards that Make has written below dir, and returns their size
// in bytes. It keeps other files.
func Remove(dir string) (freed int64, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	for _, e := range entries {
		if name := filepath.Join(dir, e.Name()); e.IsDir() && isWorkloadDir(name) {
			freed += layout.List(name).Bytes
			err = errors.Join(err, layout.Vacate(name))
		}
	}
	return freed, err
}

// dirNamePattern matches the names of the directories that Make creates.
var dirNamePattern = lazy.Regexp(`^(\w+)-v\d+-seed\d+-\d+(-in-\d+)?$`)

// isWorkloadDir reports whether dir was created by Make: its name must match a workload, and its index.json must list
// that workload's columns.
func isWorkloadDir(dir string) bool {
	parts := dirNamePattern().FindStringSubmatch(filepath.Base(dir))
	if parts == nil {
		return false
	}
	var index struct{ Schema []batch.Field }
	text, err := os.ReadFile(filepath.Join(dir, "index.json"))
	return err == nil && json.Unmarshal(text, &index) == nil && slices.ContainsFunc(All(), func(w Workload) bool {
		return w.Name == parts[1] && slices.EqualFunc(w.Fields, index.Schema, batch.Field.Equal)
	})
}
