package cache

import (
	"context"
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/index"
	"github.com/shardfeed/shardfeed/shards/internal/scanlog"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Share says which files a process of package indexing reads, and how it records their contents.
type Share struct {
	Part, Parts int
	Log         *scanlog.Log
	// Wrap returns the part that is read in place of another.
	Wrap func(format.Part) format.Part
}

// Has reports whether the process reads file or chunk i.
func (s Share) Has(i int) bool { return i%s.Parts == s.Part }

// survey is the state of a call of Survey.
type survey struct {
	Share
	last *scan // a plan for JSON may need a second
}

// Surveyed is what a scan has found. After one of several shares, it may be incomplete.
type Surveyed struct {
	View       index.View
	Units      []int // see shards.Table.Units
	Groups     format.Groups
	Categories map[string][]string
	Warnings   []string
	Nested     bool // see format.Mode.Nested

	scan *scan
}

// Survey scans some files as Open does, but makes no entry and stores no rows. It leaves View.Units nil.
func Survey(ctx context.Context, path string, f *format.Format, files []source.File, opts Options, share Share) (*Surveyed, error) {
	opts.survey = &survey{Share: share}
	a := planner{listedInput(path, f, files), opts}.open(ctx)
	a.keep()
	if a.err != nil && !errors.Is(a.err, errShareDone) {
		return nil, a.err
	}
	s := opts.survey.last
	found := &Surveyed{Groups: s.meta.Groups, Categories: s.meta.Categories, Warnings: s.meta.Warnings, Nested: s.nested.Load(), scan: s}
	if a.err != nil {
		return found, nil
	}
	v := index.View{Columns: format.Store(s.types), Plan: a.plan, Shards: s.meta.Shards}
	v.Parts.Rows, v.Parts.Bytes = s.sizes()
	for i := range s.parts {
		v.Parts.Groups = append(v.Parts.Groups, s.parts[i].at.Group)
		v.Parts.Bytes[i] = max(v.Parts.Bytes[i], s.parts[i].File.Size) // elsewhere, the rows may be copied
	}
	found.View = v
	found.Units = s.meta.Units
	return found, nil
}

// SurveyedPart is a part that can be read again.
type SurveyedPart struct {
	Key  string // changes with its files and the options
	Rows []int  // that it has in one shard after another
	Open func(context.Context) (format.Part, error)
}

// Parts returns the parts of the share that have rows, with only some columns. workers says how many
// to read at a time.
func (found *Surveyed) Parts(columns []string) (parts []SurveyedPart, workers int, err error) {
	s := found.scan
	opts := s.opts
	opts.Format.Wanted = columns
	narrow, err := newDataset(s.ctx, s.input, opts, opts.mode.Plan)
	if err != nil {
		return nil, 0, err
	}
	narrow.meta.Groups = s.meta.Groups
	narrow.opened.all = s.opened.all
	for k, rows := range s.rowsByShard() {
		if rows == nil {
			continue
		}
		open := func(ctx context.Context) (format.Part, error) {
			opened, err := narrow.partsBetween(ctx, s.parts[k].at, s.parts[k].at)
			if err != nil {
				return format.Part{}, err
			}
			return opened[0], nil
		}
		parts = append(parts, SurveyedPart{s.parts[k].key, rows, open})
	}
	return parts, Workers(s.ctx, s.where(), len(s.parts), bytesOf(s.parts)), nil
}

// rowsByShard returns the rows that each part has in one shard after another. Parts of other
// shares have none.
func (s *scan) rowsByShard() [][]int {
	byShard := make([][]int, len(s.parts))
	ownFooters := s.opts.Counts == nil && s.opened.all == nil // so there are only this share's parts
	for k := range s.parts {
		if m := &s.parts[k]; !m.counted() && m.Rows > 0 && (ownFooters || s.isMine(k)) {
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
