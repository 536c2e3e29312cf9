package storage

import (
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// openReader opens the dataset. A held-out split follows its training split, which sets opts.inherited.
func openReader(path string, found *discover.Found, opts *Options) (mapped.Reader, error) {
	if err := opts.inheritFromTrainingSplit(path, found, forTable); err != nil {
		return nil, err
	}
	rows, err := openFilled(path, found, *opts)
	if err != nil {
		return nil, err
	}
	types, _ := cache.TypesOf(rows) // they may differ from the types of the first rows
	hasChanged, err := opts.inherited.types.Widen(types)
	if err == nil && !hasChanged {
		return rows, nil
	} else if err = errors.Join(err, rows.Close()); err != nil {
		return nil, err
	}
	return openFilled(path, found, *opts)
}

// openFilled opens the dataset, converting categorical columns to integer codes. If a column's type cannot represent
// its fill value, it warns and retries with that column converted to float64.
func openFilled(path string, found *discover.Found, opts Options) (mapped.Reader, error) {
	r := opts.retypeOptionsFor(found)
	rows, err := openRetyped(path, found, opts, r)
	if needsFloat, ok := errors.AsType[*mapped.NeedsFloat](err); ok {
		r.Floats = needsFloat.Columns
		opts.Warn(floatConversionWarning(r.Floats))
		return openRetyped(path, found, opts, r)
	}
	return rows, err
}

// floatConversionWarning returns the warning that columns are converted to float64 to represent their fill value.
func floatConversionWarning(columns []string) string {
	return fmt.Sprintf("Options.Fill: the columns %q are converted to float64 because their types cannot represent "+
		"the fill value", columns)
}

// openRetyped opens the dataset with the column type conversions in r. If any column is converted or hashed, even Arrow
// files are decoded into the cache instead of being memory-mapped.
func openRetyped(path string, found *discover.Found, opts Options, r retype.Options) (_ mapped.Reader, err error) {
	path = redact.Path(path)
	if found.Index != nil {
		return openIndex(path, found.Index, opts, r)
	}
	o := retypedCacheOptions(found, opts, r)
	if !o.ConvertsColumns() {
		return mapOrDecode(path, found, opts)
	}
	f, files := found.Format, found.Files
	if found.Shards != nil {
		if err := checkShards(path, found, opts); err != nil {
			return nil, err
		}
		if f, files, err = discover.DetectFormat(opts.Context, opts.Notes, path, files, o.Format); err != nil {
			return nil, err
		}
	}
	return cache.Open(opts.Context, path, f, files, o)
}

// checkShards validates the shard files against their index.json, a check that decoding does not perform.
func checkShards(path string, found *discover.Found, opts Options) error {
	if index, err := found.Manifests.ForFile(found.Shards[0]); index == nil && !opts.Checksums {
		return err
	}
	rows, err := mapOrDecode(path, found, Options{
		Context: opts.Context, Cache: opts.Cache, Warn: opts.Warn, Notes: opts.Notes, Checksums: opts.Checksums, Nulls: true,
	})
	if err != nil {
		return err
	}
	return rows.Close()
}

// mapOrDecode memory-maps the dataset's files, or decodes them into the cache if they cannot be mapped. path is used
// only in messages and metadata.
func mapOrDecode(path string, found *discover.Found, opts Options) (mapped.Reader, error) {
	names := found.Shards
	if names == nil {
		return cache.Open(opts.Context, path, found.Format, found.Files, opts.CacheOptionsFor(found))
	}
	if err := errors.Join(found.Manifests.CheckComplete(names)...); err != nil {
		return nil, err
	}
	lost := found.LostShards()
	present := slices.DeleteFunc(slices.Clone(names), func(name string) bool { _, ok := lost[name]; return ok })
	local := mapped.Files{Names: present, Indexes: found.Manifests, Partial: true}
	if opts.Whole {
		local.Prepare = func(file *ipcfile.File) error {
			index, _ := found.Manifests.ForFile(file.Name)
			return arrow.KeepWhole(file, opts.readOptions().WholeColumns(), index != nil, opts.ImageNames)
		}
	}
	t, err := mapped.Open(opts.Context, local, opts.readOptions())
	if err == nil {
		t.AllowCopy(opts.Context, cachedir.Rows{Cache: opts.Cache, Limit: opts.CacheSize, Source: cachedir.Absolute(path)})
		rows, err := addDecodedColumns(t, path, found.LookUp(present), opts)
		if err != nil || len(lost) == 0 {
			return rows, err
		}
		return cache.WithLostShards(rows, names, lost), nil
	}
	if !errors.Is(err, ipcfile.ErrEncoding) || opts.Checksums {
		return nil, err
	}
	// At least one file is compressed, or has types that cannot be read in place. Files with a checksum were written
	// by this package, so in their case this indicates corruption.
	if index, _ := found.Manifests.ForFile(names[0]); index != nil && index.Version == manifest.VersionPlain && !errors.Is(err, mapped.ErrMixedTypes) {
		return nil, err
	}
	f, files, err := discover.DetectFormat(opts.Context, opts.Notes, path, found.Files, opts.cacheOptions().Format)
	if err != nil {
		return nil, err
	}
	decoding := opts.cacheOptions()
	decoding.Format.ImageNames = opts.ImageNames
	return cache.Open(opts.Context, path, f, files, decoding)
}

// addDecodedColumns returns a reader that combines the memory-mapped columns of t with any remaining columns, which
// it decodes from files. On error, it closes t.
func addDecodedColumns(t *mapped.Table, path string, files []source.File, opts Options) (mapped.Reader, error) {
	rest, ok := t.DecodedSelection()
	if !ok {
		return t, nil
	}
	decoding := opts.cacheOptions()
	decoding.Format.ImageNames = opts.ImageNames
	decoding.Read = mapped.Options{Selection: rest}
	decoded, err := cache.Open(opts.Context, path, arrow.Format, files, decoding)
	if err != nil {
		return nil, errors.Join(err, t.Close())
	}
	joined, err := mapped.Join(t, decoded)
	if err != nil {
		return nil, errors.Join(err, joined.Close())
	}
	return joined, nil
}

// lazyReader returns the *cache.Lazy that underlies rows. ok is false if no columns are decoded on demand.
func lazyReader(rows mapped.Reader) (_ *cache.Lazy, ok bool) {
	if joined, ok := rows.(*mapped.Joined); ok {
		rows = joined.Decoded
	}
	lazy, ok := rows.(*cache.Lazy)
	return lazy, ok
}
