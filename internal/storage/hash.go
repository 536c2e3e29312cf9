package storage

import (
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/columns/hashcode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index"
)

// This file applies the column type hash:N to Options and indexes. Package format hashes the values.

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

// shareHashesWithIndex adds the columns that the index x hashes to o.Types. It returns a copy of x that looks as if it
// had been built with the columns that o hashes.
func (o *Options) shareHashesWithIndex(path string, x *index.Index) (*index.Index, error) {
	added, _ := o.splitTypes()
	if added == nil && x.Options.Hashes == nil {
		return x, nil
	}
	conflict := func(column, stored string) error {
		return fault.Optionf("shards: %s: the index was built with the type %s for column %q, which differs from Options.Types; "+
			"omit the option, or rebuild the index with the new type", path, stored, column)
	}
	types := map[string]string{}
	maps.Copy(types, o.Types)
	for column, n := range x.Options.Hashes {
		_, isCategorical := o.Categories[column]
		if types[column] != "" && added[column] != n || isCategorical {
			return nil, conflict(column, hashcode.TypeName(n))
		}
		types[column] = hashcode.TypeName(n)
		delete(added, column)
	}
	o.Types = types
	columns := format.FromStored(x.Flat.Columns)
	for i, c := range columns {
		_, isCategorical := x.Options.Categories[c.Name]
		switch {
		case added[c.Name] == 0:
		case isCategorical:
			return nil, conflict(c.Name, "category")
		case c.Kind == ipcfile.JSON: // the index does not tell whether the values are lists
			return nil, conflict(c.Name, "json")
		case all.Lookup(x.Format).Takes&format.TakesCSV != 0: // cells are hashed as they are written
			columns[i].Column, columns[i].Kind, columns[i].Unit = format.BytesColumn(c.Name, ipcfile.Text).Column, ipcfile.Text, 0
			columns[i].Note, columns[i].Fault = "", ""
		}
	}
	hashed := *x
	hashed.Options.Hashes, _ = o.splitTypes()
	hashed.Flat.Columns = format.ToStored(added.Columns(columns))
	return &hashed, nil
}
