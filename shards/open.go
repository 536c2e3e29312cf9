package shards

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/internal/redact"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
	"github.com/shardfeed/shardfeed/shards/internal/discover"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Open opens a data set: a file, a directory, a pattern such as train/*.parquet, or a URL
// such as s3://bucket/train/ or hf://datasets/user/name. The caller closes the Table.
//
// Arrow files of this machine are mapped as they lie. In a directory, these are the files
// that end in .arrow, ordered by name. They must have the same columns. If there is an
// index.json beside a shard, the shard must match it. A directory with such an index, local
// or remote, has only the listed shards; Options.Warn names what is left out. Open also maps
// what Dataset.save_to_disk of Python's datasets has written: the files that state.json lists,
// in that order.
//
// Other data is decoded into shards once, in Options.Cache, on all cores. Later calls and
// other processes use these. If the numbers of rows are known before, as in Parquet files,
// Open returns at once, and Read decodes what it needs first.
//
// Open doesn't read the rows of Arrow files, unless Options.Checksums is set. It reads the
// lengths of lists in lists, which must be the same.
func Open(path string, opts Options) (*Table, error) {
	unpin := cachedir.Pin(path)
	rows, err := openRows(path, opts)
	if err != nil {
		unpin()
		return nil, err
	}
	t := &Table{rows: rows, unpin: unpin}
	for _, c := range rows.Columns() {
		t.columns = append(t.columns, Column(c))
	}
	return t, nil
}

// openRows maps the files at path, or decodes them if they can't be mapped.
func openRows(path string, opts Options) (mapped.Reader, error) {
	if opts.Context == nil {
		opts.Context = context.Background()
	}
	if opts.Warn == nil {
		opts.Warn = func(message string) { slog.Warn(message) }
	}
	if source.IsRemote(path) {
		root, err := cachedir.Root(opts.Cache)
		if err != nil {
			return nil, err
		}
		_ = cachedir.Create(root) // so that it gets its tag; decoding reports the error
		opts.Context = source.With(opts.Context, root, opts.Warn)
	}
	found, err := discover.Find(opts.Context, path)
	if err != nil {
		return nil, err
	}
	path = redact.Path(path) // from here on, it is only printed and stored
	found.Warn(opts.Warn)
	files, names := found.Files, found.Shards
	if names == nil {
		return openDecoded(path, files, opts)
	}
	if err := errors.Join(found.Indexes.Missing(names)...); err != nil {
		return nil, err
	}
	if len(found.Indexes.Whole) > 0 {
		if err := oneSplit(path, names); err != nil {
			return nil, err
		}
	}
	local := mapped.Files{Names: names, Indexes: found.Indexes}
	if opts.Whole {
		local.Prepare = func(file *ipcfile.File) error {
			if index, _ := found.Indexes.Beside(file.Name); index != nil { // this package writes flat columns
				return nil
			}
			return format.KeepWhole(file, opts.reading().WholeColumns())
		}
	}
	t, err := mapped.Open(local, opts.reading())
	if !errors.Is(err, ipcfile.ErrEncoding) || opts.Checksums {
		return t, err
	}
	// Some files are compressed, or have types that can't be read in place. Those with a
	// checksum were written by this package, so they must be damaged.
	if index, _ := found.Indexes.Beside(names[0]); index != nil {
		return nil, err
	}
	files = slices.DeleteFunc(files, func(f source.File) bool { return !slices.Contains(names, f.Name) })
	return openDecoded(path, files, opts)
}

// openDecoded opens a data set through the cache.
func openDecoded(path string, files []source.File, opts Options) (mapped.Reader, error) {
	f, files, err := discover.Format(opts.Context, path, files)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, f := range files {
		names = append(names, f.Name)
	}
	if err := oneSplit(path, names); err != nil {
		return nil, err
	}
	return cache.Open(opts.Context, path, f, files, opts.decoding())
}
