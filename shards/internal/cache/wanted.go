package cache

import (
	"maps"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// wanted returns the columns that the cache must have.
func (o Options) wanted() format.Wanted {
	names := planner{opts: o}.names()
	if names == nil {
		return nil
	}
	names = slices.AppendSeq(slices.AppendSeq(names, maps.Keys(o.Retype.Categories)), maps.Keys(o.Read.Types))
	slices.Sort(names)
	return slices.Compact(names)
}

// nameAll lets the errors about a decoded shard name the columns that it omits.
func nameAll(shard *ipcfile.File) error {
	shard.AllNames = func() (names []string) {
		types, _ := readColumns(filepath.Dir(shard.Name)) // intact has checked them
		for _, c := range types {
			names = append(names, c.Name)
		}
		return names
	}
	return nil
}
