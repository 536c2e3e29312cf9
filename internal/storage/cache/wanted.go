package cache

import (
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// FormatOptions returns o.Format with the column selection for format f filled in.
func (o Options) FormatOptions(f *format.Format) format.Options {
	opts := o.Format
	opts.Wanted = o.wantedColumns()
	opts.FileNames = o.wantsFileNames(f)
	return opts
}

// wantedColumns returns the columns that must be stored in the cache, or nil for all columns.
func (o Options) wantedColumns() format.Wanted {
	names := planner{opts: o}.requestedColumns()
	if names == nil {
		return nil
	}
	names = slices.AppendSeq(slices.AppendSeq(names, maps.Keys(o.Retype.Categories)), maps.Keys(o.Read.Types))
	slices.Sort(names)
	return slices.Compact(names)
}

// wantsFileNames reports whether format f provides the optional file name column and the user has requested it.
func (o Options) wantsFileNames(f *format.Format) bool {
	return f.FileNames && slices.Contains(planner{opts: o}.requestedColumns(), format.FileName)
}

// suggestFileNameColumn extends an error about an unknown column with a hint that the optional file name column is
// available too. It returns other errors unchanged.
func (d *dataset) suggestFileNameColumn(err error) error {
	canAddFileNames := d.format.FileNames && !d.opts.Format.FileNames
	if err == nil || !canAddFileNames {
		return err
	}
	if missing := d.missingColumns(planner{opts: d.opts}.requestedColumns()); len(missing) == 0 {
		return err
	}
	return fault.Optionf("%w; column %q is also available if you add it to Options.Columns", err, format.FileName)
}

// attachColumnNames sets shard.AllNames, so that error messages can list all of the dataset's columns, including
// those that are not cached.
func attachColumnNames(shard *ipcfile.File) error {
	shard.AllNames = func() (names []string) {
		types, _ := decode.ReadColumns(slashpath.Dir(shard.Name)) // the chunk was already verified
		for _, c := range types {
			names = append(names, c.Name)
		}
		return names
	}
	return nil
}
