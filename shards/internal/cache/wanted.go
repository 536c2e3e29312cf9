package cache

import (
	"maps"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Chosen returns the options of a format with the columns that are read.
func (o Options) Chosen(f *format.Format) format.Options {
	opts := o.Format
	opts.Wanted = o.wanted()
	opts.FileNames = o.wantsFileNames(f)
	return opts
}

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

// wantsFileNames reports whether the user asks for the column that folders have only on request.
func (o Options) wantsFileNames(f *format.Format) bool {
	return f.FileNames && slices.Contains(planner{opts: o}.names(), format.FileName)
}

// offerFileNames adds the column that folders have only on request to an error about an unknown one.
func (d *dataset) offerFileNames(err error) error {
	if err == nil || !d.format.FileNames || d.opts.Format.FileNames || len(d.absent(planner{opts: d.opts}.names())) == 0 {
		return err
	}
	return fault.Optionf("%w; column %q is also available if you add it to Options.Columns", err, format.FileName)
}

// nameAll lets the errors about a decoded shard name the columns that it omits.
func nameAll(shard *ipcfile.File) error {
	shard.AllNames = func() (names []string) {
		types, _ := decode.ReadColumns(filepath.Dir(shard.Name)) // intact has checked them
		for _, c := range types {
			names = append(names, c.Name)
		}
		return names
	}
	return nil
}
