package view

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/pipeline/internal/orderedopen"
	"github.com/shardfeed/shardfeed/shards"
)

// This file contains the code that Pack and Bucket share. Both choose a token column, find the length of each
// row, and have package groups compute a plan that assigns rows to groups (packed rows or buckets).

// mapChildren packs or buckets each child of a mixture or concatenation, in parallel, and joins the
// results in the same way.
func (s *Set) mapChildren(operation func(*Set) (*Set, error)) (*Set, error) {
	children := make([]*Set, len(s.children))
	// Package orderedopen runs the operations in parallel, but delivers their warnings and other callbacks in the
	// order of the children. WithoutTurn detaches the context from the ordering that was used to open them.
	opening := orderedopen.WithoutTurn(s.tables()[0].opts.Context)
	err := orderedopen.Each(opening, len(children), func(ctx context.Context, i int) (err error) {
		for _, t := range s.children[i].tables() {
			t.opts.Context = ctx
			t.opts = orderedopen.Hooks(t.opts)
		}
		children[i], err = operation(s.children[i])
		return err
	})
	if err != nil {
		CloseAll(children)
		return nil, err
	}
	if isMixture := s.shares != nil; isMixture {
		return s.remix(children)
	}
	return Concat(children)
}

// groupConfig returns the configuration for planning groups of the set's rows. Call chooseTokens first.
func (s *Set) groupConfig(strategy groups.Strategy, size int) groups.Config {
	tables := s.tables()
	version := fmt.Sprint(s.facts) // identifies the rows in the plan's cache key
	for _, t := range tables {
		version += fmt.Sprintf(" %s %q", t.lengths.Version(), t.tokenColumn)
	}
	opts := tables[0].opts
	cfg := groups.Config{
		Strategy: strategy,
		Size:     size,
		Name:     tables[0].name,
		Version:  version,
		Shards:   s.sizes.Shards,
		Options:  opts,
		Lengths:  s.lengthsFunc(),
		Stored:   func() (func(int) (map[int]int, error), error) { return s.storedLengths(strategy) },
	}
	// Planning normally goes shard by shard. The exception is an array of equally long rows, whose shards are
	// fetched in slices, so that it has more units (pieces fetched at once) than shards. Plan it slice by slice.
	// Stored lengths describe whole shards, so they do not apply.
	if len(s.sizes.Units) > len(cfg.Shards) && len(tables) == 1 {
		cfg.Shards = s.sizes.Units
		cfg.Stored = nil
	}
	return cfg
}

// planGroups opens a plan for the set's rows, and returns the set of its groups.
func (s *Set) planGroups(cfg groups.Config) (_ *Set, err error) {
	if slices.ContainsFunc(s.tables(), func(t *table) bool { return t.fileTraits().HasUnknownTime }) {
		cfg.InMemory = true // the files may have changed unnoticed since a plan was cached
	}
	if slices.ContainsFunc(s.tables(), (*table).isOwn) {
		if cfg, err = s.withKnownLengths(cfg); err != nil {
			return nil, err
		}
	}
	plan, err := s.openPlan(cfg)
	if err != nil {
		return nil, s.locateInvalidLength(err, cfg)
	}
	sizes := Sizes{Shards: plan.Groups, Units: plan.Units(s.sizes.Units)}
	return &Set{child: s, plan: plan, n: sumOf(plan.Groups), sizes: sizes, traits: s.traits}, nil
}

// storedLengths implements groups.Config.Stored. It returns the histograms of row lengths that are stored with
// the shards, which allow each shard to be planned lazily. A nil result makes the plan read all lengths now,
// with a warning if that downloads data.
func (s *Set) storedLengths(strategy groups.Strategy) (counts func(shard int) (map[int]int, error), err error) {
	// Lazy planning pays off for remote data, very many rows, or small shards. For a few large local shards, it
	// would only delay the first batches.
	const manyRows, largeShardRows = 1 << 27, 1 << 17
	t := s.tables()[0]
	remote := slices.ContainsFunc(s.Tables(), (*shards.Table).Remote)
	hasSmallShards := s.n < largeShardRows*len(s.sizes.Shards)
	preferLazy := remote || s.n > manyRows || hasSmallShards
	advice := "to avoid the download, call pack before select, or write the selected rows to a new dataset"
	if strategy == groups.Buckets {
		advice = "bucketing always requires this download, but packing can avoid it"
	} else if s.table != nil && preferLazy {
		counts, err = t.lengths.StoredLengths(t.opts.Context, t.tokenColumn)
		advice = fmt.Sprintf("to avoid the download, use an index created with shardfeed index --lengths %q", t.tokenColumn)
	}
	if counts == nil && err == nil && remote {
		t.opts.Warn(fmt.Sprintf("%s: each machine downloads all of column %q once to find the lengths of %d rows; %s",
			s.name, t.tokenColumn, s.n, advice))
	}
	return counts, err
}

// lengthsFunc returns a function that measures a range of the set's rows, for groups.Config.Lengths.
func (s *Set) lengthsFunc() func(ctx context.Context, first, end int) ([]int, error) {
	units := map[*Set][]int{}
	for _, leaf := range s.collect(func(s *Set) bool { return s.table != nil }) {
		units[leaf] = starts(leaf.sizes.Units)
	}
	return func(ctx context.Context, first, end int) ([]int, error) { return s.lengthsIn(ctx, first, end, units) }
}

// lengthsIn returns the number of tokens in each row from first to end-1. For each leaf, units lists the first
// row of each unit (the data that is fetched at once). It is unused if s is itself a leaf, that is, a single table.
func (s *Set) lengthsIn(ctx context.Context, first, end int, units map[*Set][]int) ([]int, error) {
	if t := s.table; t != nil {
		if t.isOwn() {
			return t.measure(ctx, rowRange(first, end))
		}
		return t.lengths.LengthsIn(ctx, t.tokenColumn, first, end)
	}
	byLeaf := map[*Set][]lengthRequest{}
	lengths := make([]int, end-first)
	for i := range lengths {
		leaf, row := s.find(first + i)
		byLeaf[leaf] = append(byLeaf[leaf], lengthRequest{row: row, resultIndex: i})
	}
	for leaf, requests := range byLeaf {
		var err error
		if leaf.table.isOwn() {
			err = leaf.measureCustomRows(ctx, requests, lengths)
		} else {
			err = leaf.measureFileRows(ctx, requests, units[leaf], lengths)
		}
		if err != nil {
			return nil, err
		}
	}
	return lengths, nil
}

// lengthRequest asks for the length of a leaf's row to be stored in lengths[resultIndex].
type lengthRequest struct{ row, resultIndex int }

// measureCustomRows answers requests for a leaf with custom data. It reads only the requested rows, because others
// are costly and may be bad.
func (s *Set) measureCustomRows(ctx context.Context, requests []lengthRequest, lengths []int) error {
	rows := make([]int, len(requests))
	for i, request := range requests {
		rows[i] = request.row
	}
	measured, err := s.table.measure(ctx, rows)
	if err != nil {
		return err
	}
	for i, request := range requests {
		lengths[request.resultIndex] = measured[i]
	}
	return nil
}

// measureFileRows answers requests for a leaf with files. It reads nearby rows together, as one range.
func (s *Set) measureFileRows(ctx context.Context, requests []lengthRequest, unitStarts, lengths []int) error {
	const maxRangeRows = 1 << 20
	slices.SortFunc(requests, func(a, b lengthRequest) int { return a.row - b.row })
	for len(requests) > 0 {
		firstRow, lastRow := requests[0].row, requests[0].row
		covered := 1 // the number of requests in the range
		for _, next := range requests[1:] {
			if !isShortGap(lastRow, next.row, unitStarts) || next.row-firstRow >= maxRangeRows {
				break
			}
			lastRow = next.row
			covered++
		}
		measured, err := s.lengthsIn(ctx, firstRow, lastRow+1, nil)
		if err != nil {
			return err
		}
		for _, request := range requests[:covered] {
			lengths[request.resultIndex] = measured[request.row-firstRow]
		}
		requests = requests[covered:]
	}
	return nil
}

// isShortGap reports whether two selected rows are close enough to read the lengths between them too.
func isShortGap(row, next int, unitStarts []int) bool {
	if next-row < 2 { // no row lies between them
		return true
	}
	// The rows must be in the same or adjacent units. A unit between them would be fetched needlessly.
	return next-row < 256 && intervalIndex(unitStarts, next)-intervalIndex(unitStarts, row) < 2
}

// chooseTokens sets t.tokenColumn to the named column. If name is empty, it guesses among the columns that satisfy
// fits.
func (t *table) chooseTokens(name string, columns []shards.Column, fits func(shards.Column) bool) error {
	var all []string    // the name and type of every column, such as "text string"
	var lists []string  // the names of the columns that satisfy fits
	var likely []string // lists, without the names that are known not to be tokens
	for _, c := range columns {
		all = append(all, describeColumn(c))
		if fits(c) {
			lists = append(lists, c.Name)
			if c.Name != labels && c.Name != attentionMask && c.Name != positionIDs {
				likely = append(likely, c.Name)
			}
		}
	}
	t.tokenColumn = name
	expected := cmp.Or(name, inputIDs)
	switch {
	case slices.Contains(lists, name): // the user's choice is valid
	case slices.Contains(all, expected+" binary"):
		return fmt.Errorf("pipeline: %s: column %q contains bytes instead of token lists (shards store uint8 lists as "+
			"bytes); store tokens as uint16 or wider", t.name, expected)
	case t.hasTensors(expected):
		return fmt.Errorf("pipeline: %s: column %q contains arrays with inconsistent shapes; "+shapeAdvice, t.name, expected)
	case name != "":
		return fmt.Errorf("pipeline: dataset %s has no token list column named %q; available columns: %q", t.name, name, all)
	case slices.Contains(lists, inputIDs):
		t.tokenColumn = inputIDs
	case slices.Contains(lists, "tokens"):
		t.tokenColumn = "tokens"
	case len(likely) == 1:
		t.tokenColumn = likely[0]
	case len(lists) == 0:
		return fmt.Errorf("pipeline: dataset %s has no column that contains token lists (available columns: %q); "+
			"tokenize the data first", t.name, all)
	default:
		return fmt.Errorf("pipeline: cannot determine the token column of dataset %s; specify one of the list columns %q",
			t.name, lists)
	}
	return nil
}
