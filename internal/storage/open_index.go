package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/columns/hashcode"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// openIndex opens the dataset that the index x describes.
func openIndex(path string, x *index.Index, opts Options, r retype.Options) (mapped.Reader, error) {
	o, err := CacheOptionsForIndex(path, x, opts, r)
	if err != nil {
		return nil, err
	}
	hasHashedCells := len(o.Format.Hashes) > 0 && all.Lookup(x.Format).Takes&format.TakesCSV != 0
	if o.Format.Choice.TrustsIndex && hasHashedCells {
		if err := noteFirstBlockCorrections(opts.Context, path, x, o); err != nil {
			return nil, err
		}
	}
	return cache.OpenIndex(opts.Context, path, x, o)
}

// retypeOptionsForIndex returns the settings for categorical columns, combining the categories in o with those stored
// in the index x.
func (o Options) retypeOptionsForIndex(x *index.Index) retype.Options {
	given := o.Categories
	o.Categories = map[string][]string{}
	maps.Copy(o.Categories, x.Options.Categories)
	for column, names := range given {
		if stored, ok := o.Categories[column]; !ok || !slices.Equal(names, stored[:min(len(stored), len(names))]) {
			o.Categories[column] = names
		}
	}
	r := o.retypeOptions()
	for column, name := range x.Options.Missing {
		_, number := o.Fill[column]
		if _, text := r.Missing[column]; !text && !number {
			r.Missing[column] = name
		}
	}
	return r
}

// CacheOptionsForIndex merges opts with the options stored in the index x, and returns the resulting decoding
// options. It returns an error if they conflict.
func CacheOptionsForIndex(path string, x *index.Index, opts Options, r retype.Options) (cache.Options, error) {
	if name, stored := opts.findIndexConflict(x); name != "" {
		return cache.Options{}, fmt.Errorf("shards: %s: Options.%s differs from the index, which was built with %q; "+
			"omit the option, or rebuild the index with the new value", path, name, fmt.Sprint(stored))
	}
	o := retypedCacheOptions(&discover.Found{Files: []source.File{{Name: x.Files.Base + x.Files.Names[0]}}}, opts, r)
	types := o.Format.Types
	maps.Copy(types, x.Options.Types)
	o.Format, o.SkipBad, o.SkipsLostFiles = x.Options.Options, x.Options.SkipBad, opts.SkipBad > 0
	o.Format.Types, o.Format.Choice = types, format.Choice{EveryFile: true, TrustsIndex: x.Outdated.IsUnchecked}
	if x.Options.NoClasses {
		o.Format.Classes = []string{}
	}
	return o, nil
}

// WarnAboutIndexOptions warns about options in o that have no effect on the index x, and about stored options that
// had the wrong effect when x was built.
func (o Options) WarnAboutIndexOptions(path string, x *index.Index) {
	f, given, stored := all.Lookup(x.Format), o.cacheOptions().Format, x.Options.CSV
	mayHaveCSVMetadata := f.Folder || f.ZippedFolder
	if mayHaveCSVMetadata {
		if !csv.Agree(given.CSV, stored) {
			o.Notes.Warn(path + ": ignoring the csv option: the index was built with different settings; " +
				"omit the option, or rebuild the index with the new value")
		}
		given.CSV = nil
	}
	given.Format = x.Format // the index fixes the format, so the warning must not suggest another one
	f.WarnUnused(o.Notes, given, nil)
	for _, warning := range x.Outdated.OptionWarnings {
		o.Notes.Warn(path + ": " + warning)
	}
}

// findIndexConflict returns the name of the first option in o that conflicts with how the index x was built, and the
// value stored in the index. name is "" if there is no conflict.
func (o Options) findIndexConflict(x *index.Index) (name string, stored any) {
	s, f := x.Options, all.Lookup(x.Format)
	explicit, _ := all.Explicit(o.Format) // discovery has validated the name
	contradicts := func(given, stored map[string]string) bool {
		for key, value := range given {
			if value != stored[key] && value != "category" {
				return f.Takes&format.TakesCSV != 0
			}
		}
		return false
	}
	_, types := o.splitTypes() // shareHashesWithIndex has compared the hashed columns
	for _, c := range []struct {
		name    string
		differs bool
		stored  any
	}{
		{"Split", conflicts(o.Split, s.Split) && (s.Split != "" || !slices.Contains([]string{"train", "all", discover.EveryFile}, o.Split)), s.Split},
		{"Format", explicit != nil && explicit.Name != x.Format, cmp.Or(s.Format, x.Format)},
		{"Config", conflicts(o.Config, s.Config), s.Config},
		{"Tokens", conflicts(o.Tokens, s.Tokens) && (s.Tokens != 0 || o.Tokens != f.DefaultTokens), s.Tokens},
		{"TokenType", conflicts(o.TokenType, s.TokenType) && o.TokenType != x.Flat.Columns[0].Type, x.Flat.Columns[0].Type},
		{"Documents", conflicts(o.Documents, s.Documents), s.Documents},
		{"EndOfText", conflicts(o.EndOfText, s.EndOfText), s.EndOfText},
		{"Marker", conflicts(o.Marker, s.Marker), s.Marker},
		{"Field", conflicts(o.Field, s.Field), s.Field},
		{"Orient", conflicts(o.Orient, s.Orient), s.Orient},
		{"CSV", (f.Takes&format.TakesCSV != 0 || f.Unparsed && s.Format == "") && !csv.Agree(o.CSV, s.CSV), s.CSV},
		{"Types", contradicts(types, s.Types), s.Types},
	} {
		if c.differs {
			return c.name, c.stored
		}
	}
	return "", nil
}

// conflicts reports whether the option value given is set (nonzero) and differs from stored.
func conflicts[T comparable](given, stored T) bool { return given != *new(T) && given != stored }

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

// withTimeUnits returns the index x as if it had been built with the units that o.Types sets. It does not modify x.
func (o Options) withTimeUnits(x *index.Index) *index.Index {
	units := o.timeUnits()
	if units == nil {
		return x
	}
	converted := *x
	converted.Options.Units = format.Units{}
	maps.Copy(converted.Options.Units, x.Options.Units)
	maps.Copy(converted.Options.Units, units)
	converted.Flat.Columns = format.ToStored(units.Columns(format.FromStored(x.Flat.Columns)))
	return &converted
}

// noteFirstBlockCorrections decodes the first block of the indexed files, and records its corrections. Other blocks are
// decoded on demand, which is too late to reject a saved position. Invalid data is reported when its rows are read.
func noteFirstBlockCorrections(ctx context.Context, path string, x *index.Index, o cache.Options) error {
	o.Skipped = nil
	partContext, parts, err := cache.IndexedParts(ctx, path, x, o)
	first := slices.IndexFunc(parts, func(p format.Part) bool { return p.Rows > 0 })
	if err != nil || first < 0 {
		return err
	}
	quiet, collected := o.Notes.Collect()
	stop := errors.New("the first block has been decoded")
	if err := parts[first].Read(partContext, quiet, func([]format.Column) error { return stop }); fault.IsTransient(err) {
		return err
	}
	o.Notes.Correct(note.Corrections(collected())...)
	return nil
}
