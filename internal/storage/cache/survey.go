package cache

import (
	"context"
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Share describes one process's portion of the work of building an index. The process is number Part out of Parts,
// and records its results in Log.
type Share struct {
	Part, Parts int
	Log         *scanlog.Log
	// Wrap is applied to each part before the part is read.
	Wrap func(format.Part) format.Part
}

// Has reports whether file or chunk i is assigned to this process.
func (s Share) Has(i int) bool { return i%s.Parts == s.Part }

// indexScan holds the state of one ScanForIndex call.
type indexScan struct {
	Share
	last *scan // most recent scan; irregular JSON is scanned more than once
}

// ScanResult is the result of ScanForIndex. It may be incomplete if the work is split across several processes.
type ScanResult struct {
	View       index.View
	Units      []int // row count of each unit; see shards.Table.Units
	Groups     format.Groups
	Categories map[string][]string
	Warnings   []note.Note
	Nested     bool // whether a JSON object or null was seen; see format.Mode.Nested

	scan *scan
}

// ScanForIndex scans files as Open does, but neither creates a cache entry nor stores any rows. View.Units is nil in
// the result.
func ScanForIndex(ctx context.Context, path string, f *format.Format, files []source.File, opts Options, share Share) (*ScanResult, error) {
	opts.indexScan = &indexScan{Share: share}
	a := planner{newListedInput(path, f, files), opts}.open(ctx)
	a.reportSkipped()
	if a.err != nil && !errors.Is(a.err, errShareDone) {
		return nil, a.err
	}
	s := opts.indexScan.last
	found := &ScanResult{Groups: s.meta.Groups, Categories: s.meta.Categories, Warnings: s.meta.Warnings, Nested: s.sawNested.Load(), scan: s}
	if a.err != nil {
		return found, nil
	}
	if err := s.checkDoubts(); err != nil {
		return nil, err
	}
	v := index.View{Columns: format.ToStored(s.types), Plan: a.plan, Shards: s.meta.Shards}
	names := retype.ClassNames(s.types, s.meta.Categories)
	for i, c := range v.Columns {
		v.Columns[i].Classes = names[c.Name]
	}
	v.Parts.Rows, v.Parts.Bytes = s.partSizes()
	for i := range s.parts {
		v.Parts.Groups = append(v.Parts.Groups, s.parts[i].addr.Group)
		// on another machine, referenced values may be copied into the cache
		v.Parts.Bytes[i] = max(v.Parts.Bytes[i], s.parts[i].File.Size)
	}
	found.View = v
	found.Units = s.meta.Units
	return found, nil
}

// ScannedPart describes a part found by ScanForIndex, and allows it to be reopened.
type ScannedPart struct {
	Key  string // fingerprint of the part's files and the options
	Rows []int  // number of rows that the part contributes to each shard that it spans
	Open func(context.Context) (format.Part, error)
}

// Parts returns the non-empty parts assigned to this process, set up to read only the given columns. workers is the
// number of parts to read concurrently.
func (result *ScanResult) Parts(columns []string) (parts []ScannedPart, workers int, err error) {
	s := result.scan
	opts := s.opts
	opts.Format.Wanted = columns
	narrow, err := newDataset(s.ctx, s.input, opts, opts.mode.Plan)
	if err != nil {
		return nil, 0, err
	}
	narrow.meta.Groups = s.meta.Groups
	narrow.groupCache.all = s.groupCache.all
	for k, rows := range s.rowsByShard() {
		if rows == nil {
			continue
		}
		open := func(ctx context.Context) (format.Part, error) {
			opened, err := narrow.partsBetween(ctx, s.parts[k].addr, s.parts[k].addr)
			if err != nil {
				return format.Part{}, err
			}
			return opened[0], nil
		}
		parts = append(parts, ScannedPart{s.parts[k].key, rows, open})
	}
	return parts, Workers(s.ctx, s.sourceDir(), len(s.parts), totalPartBytes(s.parts)), nil
}

// rowsByShard returns, for each part, the number of rows that it contributes to each shard that it spans. The element
// is nil for a part that is assigned to another process.
func (s *scan) rowsByShard() [][]int {
	byShard := make([][]int, len(s.parts))
	allAssigned := s.opts.Counts == nil && s.groupCache.all == nil // only this process's footers were read
	for k := range s.parts {
		m := &s.parts[k]
		if m.needsCounting() || m.Rows <= 0 {
			continue
		}
		if allAssigned || s.isAssigned(k) {
			byShard[k] = []int{m.Rows}
		}
	}
	for i, c := range s.counts {
		if c == nil {
			continue
		}
		shards := slices.Clone(c.Shards)
		for k, rows := range c.Rows {
			for k += s.ranges[i].first; rows > 0; {
				n := min(rows, shards[0])
				byShard[k] = append(byShard[k], n)
				rows = rows - n
				shards[0] = shards[0] - n
				if shards[0] == 0 {
					shards = shards[1:]
				}
			}
		}
	}
	return byShard
}
