package cache

import (
	"context"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/index"
)

// FindKeys returns the JSON keys (see format.Key) of a table with the given column types. x is the table's index, or
// nil.
//
// Indexes from earlier releases do not list the keys. Their unflattened columns equal the top-level keys, however,
// because even a null value creates a column. The order of nested keys is not recorded, so FindKeys reads the first
// rows if the column order of a matrix depends on it.
func FindKeys(ctx context.Context, path string, x *index.Index, opts Options, types []format.Column) ([]format.Key, error) {
	if x == nil {
		return format.KeysOf(types), nil
	}
	keys := x.Flat.Columns[0].Keys
	if keys != nil || x.Whole == nil || all.Lookup(x.Format).JSON == nil {
		return keys, nil
	}
	isTopLevel := map[string]bool{}
	for _, c := range x.Whole.Columns {
		keys = append(keys, format.Key{Name: c.Name})
		isTopLevel[c.Name] = true
	}
	var nested []format.Key
	for _, c := range x.Flat.Columns {
		parent := c.Name
		for parent != "" && !isTopLevel[parent] {
			parent = parent[:max(0, strings.LastIndexByte(parent, '.'))]
		}
		if parent != c.Name {
			nested = append(nested, format.Key{Name: c.Name, Parent: parent})
		}
	}
	if nested == nil || opts.Read.CatchAllMatrix() == "" {
		return append(keys, nested...), nil
	}
	read, err := readKeys(ctx, path, x, opts, nested)
	return format.MergeKeys(keys, slices.Concat(read, nested)), err
}
