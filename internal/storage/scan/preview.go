package scan

import (
	"context"
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Preview describes a dataset by the schemas or first rows of some of its files.
type Preview struct {
	Types []format.Column // in the order in which batches have the columns
	// Filled contains the columns in which a value was seen. It is empty for files whose rows were not read.
	Filled map[string]bool
	// HasAllNames indicates that the rest of the dataset has no further columns.
	HasAllNames bool
	// IsPartial indicates that files or rows were omitted, so the whole dataset may have wider types.
	IsPartial bool
	// HasFailedUnit indicates that a corrupt or forbidden unit was ignored.
	HasFailedUnit bool
}

// Preview looks at up to maxUnits units, which are spread evenly over the dataset. It reads their first rows if
// readsRows is set, or if they have no schema. Corrupt units are ignored. s must have been opened with Config.NoHead.
func (s *Stream) Preview(maxUnits int, readsRows bool) (Preview, error) {
	all := Preview{Filled: map[string]bool{}, HasAllNames: len(s.Units) <= maxUnits || s.Index != nil}
	all.Types, all.IsPartial = s.indexedTypes(), !all.HasAllNames
	if s.Index == nil || readsRows {
		if err := s.previewUnits(&all, min(maxUnits, len(s.Units)), readsRows); err != nil {
			return all, err
		}
	}
	keys, err := cache.FindKeys(s.ctx, s.notes, s.Path, s.Index, s.Options, all.Types)
	if order := format.ColumnOrder(keys); order != nil {
		slices.SortStableFunc(all.Types, func(a, b format.Column) int { return order(a.Name, b.Name) })
	}
	return all, err
}

// previewUnits adds the previews of n units to all.
func (s *Stream) previewUnits(all *Preview, n int, readsRows bool) error {
	s.keepJSON(nil)
	previews := make([]Preview, n)
	err := parallel.For(source.WithStreaming(source.WithPeeking(s.ctx)), n, parallel.Requests, func(ctx context.Context, i int) (err error) {
		previews[i], err = s.previewUnit(ctx, &s.Units[i*(len(s.Units)-1)/max(1, n-1)], readsRows)
		previews[i].HasFailedUnit = err != nil
		if fault.IsStorageFailure(err) {
			return err
		}
		return context.Cause(ctx)
	})
	for _, p := range previews {
		all.HasFailedUnit = all.HasFailedUnit || p.HasFailedUnit
		if s.Index == nil {
			all.Types = decode.Merge(all.Types, p.Types, s.previewMerger(), s.Path)
			all.HasAllNames = all.HasAllNames && p.HasAllNames
			all.IsPartial = all.IsPartial || p.IsPartial
		}
		for name := range p.Filled {
			all.Filled[name] = true
		}
	}
	return err
}

// previewMerger returns the rule by which a shards.Table combines the types of the files.
func (s *Stream) previewMerger() decode.Merger {
	if s.Format.Takes&format.TakesCSV != 0 {
		return format.MergeInferred
	}
	return format.Merge
}

// previewUnit returns the preview of u. After an error, it describes the rows before that error.
func (s *Stream) previewUnit(ctx context.Context, u *Unit, readsRows bool) (Preview, error) {
	if !readsRows && !s.Format.Uncounted {
		parts, err := s.openUnit(ctx, u)
		if err != nil || len(parts) == 0 {
			return Preview{HasAllNames: err == nil}, err
		} else if parts[0].Columns != nil {
			return Preview{Types: parts[0].Columns, HasAllNames: true}, nil
		}
	}
	p, blocks, bytes := Preview{Filled: map[string]bool{}}, 0, 0
	err := s.readUnit(ctx, u.Name, 0, s.indexedTypes(), func(b block) error {
		columns := slices.DeleteFunc(slices.Clone(b.columns), func(c format.Column) bool { return c.Name == "" && c.Kind == "" })
		p.Types = decode.Merge(p.Types, columns, s.previewMerger(), b.path)
		for _, c := range columns {
			if c.HasValue() {
				p.Filled[c.Name] = true
			}
			bytes += len(c.Data)
		}
		if blocks++; bytes >= headBytes || blocks >= headBlocks {
			return errSampleComplete
		}
		return nil
	})
	p.HasAllNames = err == nil || p.Types != nil && !s.hasJSON
	if errors.Is(err, errSampleComplete) {
		p.IsPartial = true
		return p, nil
	}
	return p, err
}
