package discover

// This file selects among the splits inside .npz files, such as x_train and x_test.

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/array"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// selectArrays sets d.ArraySplits if the first of the .npz files in d has several splits. unknownSplit is the error for
// Options.Split if it is none of the splits of the files themselves.
func (s *search) selectArrays(ctx context.Context, d *Found, unknownSplit error) error {
	if s.Split == EveryFile || len(d.Files) == 0 {
		return nil
	}
	names, err := listArrays(ctx, d.Files[0])
	if fault.IsStorageFailure(err) {
		return fmt.Errorf("shards: %w", err)
	} else if !array.HasSplits(names) { // the reader reports a corrupt file
		return unknownSplit
	}
	slots, splits := array.SplitKeywords(names), splitFiles{}
	for _, slot := range slots {
		splits[slot.Split()] = d.Files
	}
	var ofColumns []string // the splits of the selected columns, with "" for an array that belongs to none
	for _, name := range names {
		isSelected := func(column string) bool { return column == name || strings.HasPrefix(column, name+".") }
		if split := keywords[strings.ToLower(slots[name].Keyword)]; slices.ContainsFunc(s.Columns, isSelected) && !slices.Contains(ofColumns, split) {
			ofColumns = append(ofColumns, split)
		}
	}
	switch {
	case unknownSplit == nil && slices.Contains(ofColumns, ""), !s.selectsSplits() && len(ofColumns) > 1:
		return nil // the user has paired these arrays by name
	case !s.selectsSplits() && len(ofColumns) == 1:
		d.ArraySplits = ofColumns
		return nil
	case s.Split == "":
		paths := map[string]string{}
		for name := range splits {
			paths[name] = s.path
		}
		return &SplitError{s.path, paths}
	case s.Split == allSplits:
		d.ArraySplits = splits.names()
	default:
		for name := range strings.SplitSeq(s.Split, "+") {
			split := splits.resolveName(strings.TrimSpace(name))
			if split == "" {
				return s.unknownSplitError(name, splits.names())
			} else if !slices.Contains(d.ArraySplits, split) {
				d.ArraySplits = append(d.ArraySplits, split)
			}
		}
	}
	if len(s.Columns) == 0 && unknownSplit == nil {
		s.Notes.Correct(correction.ArraySplits)
	}
	return nil
}

// listArrays returns the names of the arrays in an .npz file. Those of a remote file are cached.
func listArrays(ctx context.Context, file source.File) (names []string, err error) {
	in := &format.File{File: file}
	if !source.IsRemote(file.Name) {
		return array.ArrayNames(ctx, in)
	}
	encoded, err := source.CachedForFiles(ctx, "array names", []source.File{file}, func() ([]byte, error) {
		names, err := array.ArrayNames(source.WithPeeking(ctx), in)
		if err != nil {
			return nil, err
		}
		return json.Marshal(names)
	})
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(encoded, &names)
	return names, err
}
