package storage

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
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
	hasChanged, err := opts.inherited.types.Widen(opts.Context, types)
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

// retypeOptionsFor is like retypeOptions, but adds the category names of an index and of the training split.
func (o Options) retypeOptionsFor(found *discover.Found) retype.Options {
	r := o.retypeOptions()
	if found.Index != nil {
		r = o.retypeOptionsForIndex(found.Index)
	}
	for column, names := range o.inherited.categories {
		if len(r.Categories[column]) == 0 {
			r.Categories[column] = names
		}
	}
	return r
}

// retypeOptions returns the settings for converting categorical columns to integer codes.
func (o Options) retypeOptions() retype.Options {
	r := retype.Options{Categories: map[string][]string{}, Missing: map[string]string{}}
	for name, typ := range o.Types {
		if typ == "category" {
			r.Categories[name] = nil
		}
	}
	maps.Copy(r.Categories, o.Categories)
	for name := range r.Categories {
		_, number := o.Fill[name]
		if text, ok := o.FillText[name]; ok {
			r.Missing[name] = text
		} else if text, ok := o.FillText[schema.Wildcard]; ok && !number {
			r.Missing[name] = text
		}
	}
	return r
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
		if f, files, err = discover.DetectFormat(opts.Context, path, files, o.Format); err != nil {
			return nil, err
		}
	}
	return cache.Open(opts.Context, path, f, files, o)
}

// retypedCacheOptions returns the options for decoding the dataset with the column type conversions in r.
func retypedCacheOptions(found *discover.Found, opts Options, r retype.Options) cache.Options {
	o := opts.CacheOptionsFor(found)
	o.Retype, o.Read.Coded = r, append(o.Read.Coded, slices.Sorted(maps.Keys(r.Categories))...)
	o.Read.Types = maps.Clone(opts.Types)
	o.Read.FillText = maps.Clone(opts.FillText)
	_, types := opts.splitTypes()
	o.Format.Types = map[string]string{}
	maps.Copy(o.Format.Types, types)
	for name := range r.Categories {
		delete(o.Read.Types, name)
		delete(o.Read.FillText, name)
		o.Format.Types[name] = "string"
		if isPartitionColumn(found, name) {
			delete(o.Format.Types, name)
		}
	}
	return o
}

// checkShards validates the shard files against their index.json, a check that decoding does not perform.
func checkShards(path string, found *discover.Found, opts Options) error {
	if index, err := found.Manifests.ForFile(found.Shards[0]); index == nil && !opts.Checksums {
		return err
	}
	rows, err := mapOrDecode(path, found, Options{Context: opts.Context, Cache: opts.Cache, Warn: opts.Warn, Checksums: opts.Checksums, Nulls: true})
	if err != nil {
		return err
	}
	return rows.Close()
}

// isPartitionColumn reports whether the values of the named column come from directory names.
func isPartitionColumn(found *discover.Found, name string) bool {
	return slices.ContainsFunc(found.Files, func(f source.File) bool { return format.HasPartition(f, name) })
}
