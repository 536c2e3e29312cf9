package cache

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// This file completes the indexes of earlier releases, and recognizes options that they applied differently.

// NoteFillCorrection records a correction if ReadOptions gives a fill value another hash code than it had in v0.12.0.
func (o Options) NoteFillCorrection(notes note.Sink, f *format.Format) {
	if !maps.Equal(o.ReadOptions(f).FillText, o.Read.FillText) {
		notes.Correct(correction.CSVFillHashCodes)
	}
}

// recoverKeys returns the JSON keys of an index that does not list them.
//
// Indexes from earlier releases do not list the keys. Their unflattened columns equal the top-level keys, however,
// because even a null value creates a column. The order of nested keys is not recorded, so recoverKeys reads the first
// rows if the column order of a matrix depends on it.
func recoverKeys(ctx context.Context, notes note.Sink, path string, x *index.Index, opts Options) (keys []format.Key, err error) {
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
	read, err := readKeys(ctx, notes, path, x, opts, nested)
	return format.MergeKeys(keys, slices.Concat(read, nested)), err
}

// readKeys reads rows of an indexed dataset until every JSON key in wanted has appeared, and returns all keys seen up
// to that point.
func readKeys(ctx context.Context, notes note.Sink, path string, x *index.Index, opts Options, wanted []format.Key) (keys []format.Key, err error) {
	errFoundAll := errors.New("internal error: the signal to stop searching for nested fields was not handled")
	opts.Skipped = nil
	ctx, parts, err := IndexedParts(ctx, path, x, opts)
	for len(parts) > 0 && (err == nil || errors.Is(err, format.ErrAgain)) {
		err = parts[0].Read(ctx, notes, func(columns []format.Column) error {
			keys = format.MergeKeys(keys, format.KeysOf(columns))
			if keys == nil || len(format.MergeKeys(keys, wanted)) == len(keys) {
				return errFoundAll
			}
			return nil
		})
		if err == nil {
			parts = parts[1:]
		}
	}
	if errors.Is(err, errFoundAll) {
		return keys, nil
	}
	return keys, err
}
