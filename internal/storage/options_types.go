package storage

import (
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/rows/timeunit"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/columns/hashcode"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file interprets Options.Types and Options.Categories. Package format converts the values.

// checkHashTypes returns an error if o.Types has an invalid hash type.
func (o Options) checkHashTypes() error {
	for _, column := range slices.Sorted(maps.Keys(o.Types)) {
		n, err := hashcode.ParseType(o.Types[column])
		if err != nil {
			return fault.Optionf("shards: Options.Types: column %q has the invalid type %q: %w", column, o.Types[column], err)
		}
		if _, isCategorical := o.Categories[column]; isCategorical && n > 0 {
			return fault.Optionf("shards: column %q is hashed in Options.Types, but also listed in Options.Categories; remove one of them", column)
		}
	}
	return nil
}

// splitTypes returns the hashed columns of o.Types, or nil, and the types of the columns that are neither hashed nor
// of type time[UNIT].
func (o Options) splitTypes() (hashes format.Hashes, others map[string]string) {
	others = maps.Clone(o.Types)
	for column := range o.timeUnits() {
		delete(others, column)
	}
	for column, name := range o.Types {
		if n, _ := hashcode.ParseType(name); n > 0 { // checkHashTypes reports an error
			if hashes == nil {
				hashes = format.Hashes{}
			}
			hashes[column] = n
			delete(others, column)
		}
	}
	return hashes, others
}

// checkTimeTypes returns an error if o.Types has an invalid type of the form time[UNIT].
func (o Options) checkTimeTypes() error {
	for _, column := range slices.Sorted(maps.Keys(o.Types)) {
		unit, err := timeunit.ParseType(o.Types[column])
		if err != nil {
			return fault.Optionf("shards: Options.Types: column %q has the invalid type %q: %w", column, o.Types[column], err)
		}
		if _, isCategorical := o.Categories[column]; isCategorical && unit > 0 {
			return fault.Optionf("shards: column %q has a time unit in Options.Types, but is also listed in Options.Categories; "+
				"remove one of them", column)
		}
	}
	return nil
}

// timeUnits returns the units that o.Types sets. It returns nil if there are none, so that stored keys stay the same.
func (o Options) timeUnits() (units format.Units) {
	for column, name := range o.Types {
		if unit, _ := timeunit.ParseType(name); unit > 0 { // checkTimeTypes reports an error
			if units == nil {
				units = format.Units{}
			}
			units[column] = unit
		}
	}
	return units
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

// isPartitionColumn reports whether the values of the named column come from directory names.
func isPartitionColumn(found *discover.Found, name string) bool {
	return slices.ContainsFunc(found.Files, func(f source.File) bool { return format.HasPartition(f, name) })
}

// checkDeclaredTypes returns an error if o.Types asks for text where t has numbers, or the reverse. Only the cells of
// CSV files can be read as either. Numbers of another type than the declared one have the right values, so they cause
// only a warning. decoded contains the types of the columns that are not read in place.
func (o Options) checkDeclaredTypes(path string, t *Table, decoded []format.Column) error {
	for _, c := range t.Columns() {
		declared, kind := o.Types[c.Name], ipcfile.Kind(c.Kind)
		wantsText := declared == "string" && (kind == ipcfile.Number || kind == ipcfile.Bool)
		wantsNumbers := kind == ipcfile.Text && slices.Contains([]string{"bool", "int64", "uint64", "float32", "float64"}, declared)
		if !wantsText && !wantsNumbers {
			continue
		}
		_, isCategorical := t.categories[c.Name]
		isAllNull := slices.ContainsFunc(decoded, func(d format.Column) bool { return d.Name == c.Name && d.Kind == "" })
		if isCategorical || isAllNull {
			continue
		}
		actual := c.Kind
		if kind == ipcfile.Number {
			actual = c.Type.String()
		}
		return fault.Optionf("shards: %s: Options.Types cannot convert column %q from %s to %s, because the files store its type; "+
			"remove the column from Options.Types, and convert its values in a transform", redact.Path(path), c.Name, actual, declared)
	}
	return nil
}
