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
	if s.shares != nil {
		return s.remix(children)
	}
	return Concat(children)
}

// groupConfig returns the configuration for planning groups of the set's rows. Call chooseTokens first.
func (s *Set) groupConfig(strategy groups.Strategy, size int) groups.Config {
	tables := s.tables()
	version := fmt.Sprint(s.facts)
	for _, t := range tables {
		version += fmt.Sprintf(" %s %q", t.lengths.Version(), t.tokens)
	}
	opts := tables[0].opts
	cfg := groups.Config{
		Strategy: strategy, Size: size, Name: tables[0].name, Version: version, Shards: s.sizes.Shards, Options: opts, Lengths: s.lengthsFunc(),
		Stored: func() (func(int) (map[int]int, error), error) { return s.storedLengths(strategy) },
	}
	if len(s.sizes.Units) > len(cfg.Shards) && len(tables) == 1 { // more units than shards: the units are slices of an array of equally long rows
		cfg.Shards, cfg.Stored = s.sizes.Units, nil
	}
	return cfg
}

// planned opens a plan for the set's rows, and returns the set of its groups.
func (s *Set) planned(cfg groups.Config) (_ *Set, err error) {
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
	// For a few large local shards, lazy planning would only delay the first batches.
	const manyRows, largeShardRows = 1 << 27, 1 << 17
	t := s.tables()[0]
	remote := slices.ContainsFunc(s.Tables(), (*shards.Table).Remote)
	preferLazy := remote || s.n > manyRows || s.n < largeShardRows*len(s.sizes.Shards)
	advice := "to avoid the download, call pack before select, or write the selected rows to a new dataset"
	if strategy == groups.Buckets {
		advice = "bucketing always requires this download, but packing can avoid it"
	} else if s.table != nil && preferLazy {
		counts, err = t.lengths.StoredLengths(t.opts.Context, t.tokens)
		advice = fmt.Sprintf("to avoid the download, use an index created with shardfeed index --lengths %q", t.tokens)
	}
	if counts == nil && err == nil && remote {
		t.opts.Warn(fmt.Sprintf("%s: each machine downloads all of column %q once to find the lengths of %d rows; %s",
			s.name, t.tokens, s.n, advice))
	}
	return counts, err
}

// lengthsFunc returns groups.Config.Lengths.
func (s *Set) lengthsFunc() func(ctx context.Context, first, end int) ([]int, error) {
	units := map[*Set][]int{}
	for _, leaf := range s.collect(func(s *Set) bool { return s.table != nil }) {
		units[leaf] = starts(leaf.sizes.Units)
	}
	return func(ctx context.Context, first, end int) ([]int, error) { return s.lengthsIn(ctx, first, end, units) }
}

// lengthsIn returns the number of tokens in each row from first to end-1. For each leaf, units lists the first
// row of each unit (a group of shards that are fetched together).
func (s *Set) lengthsIn(ctx context.Context, first, end int, units map[*Set][]int) ([]int, error) {
	if t := s.table; t != nil {
		if t.isOwn() {
			return t.measure(ctx, rowRange(first, end))
		}
		return t.lengths.LengthsIn(ctx, t.tokens, first, end)
	}
	type wanted struct{ row, at int } // a row of a table, and its index in the result
	byTable := map[*Set][]wanted{}
	lengths := make([]int, end-first)
	for at := range lengths {
		leaf, row := s.find(first + at)
		byTable[leaf] = append(byTable[leaf], wanted{row, at})
	}
	for leaf, rows := range byTable {
		if leaf.table.isOwn() { // read only the selected rows of custom data, because others are costly and may be bad
			selected := make([]int, len(rows))
			for i, w := range rows {
				selected[i] = w.row
			}
			measured, err := leaf.table.measure(ctx, selected)
			if err != nil {
				return nil, err
			}
			for i, w := range rows {
				lengths[w.at] = measured[i]
			}
			continue
		}
		// Read nearby rows together, as ranges of limited size.
		slices.SortFunc(rows, func(a, b wanted) int { return a.row - b.row })
		for len(rows) > 0 {
			n, from := 1, rows[0].row
			for n < len(rows) && isShortGap(rows[n-1].row, rows[n].row, units[leaf]) && rows[n].row-from < 1<<20 {
				n++
			}
			run, err := leaf.lengthsIn(ctx, from, rows[n-1].row+1, nil)
			if err != nil {
				return nil, err
			}
			for _, w := range rows[:n] {
				lengths[w.at] = run[w.row-from]
			}
			rows = rows[n:]
		}
	}
	return lengths, nil
}

// isShortGap reports whether two selected rows are close enough to read the lengths between them too.
// That must not fetch a unit that has no selected row.
func isShortGap(row, next int, units []int) bool {
	return next-row < 2 || next-row < 256 && interval(units, next)-interval(units, row) < 2
}

// chooseTokens sets t.tokens to the named column. If name is empty, it guesses among the columns that satisfy
// fits.
func (t *table) chooseTokens(name string, columns []shards.Column, fits func(shards.Column) bool) error {
	var lists, likely, all []string
	for _, c := range columns {
		all = append(all, describeColumn(c))
		if fits(c) {
			lists = append(lists, c.Name)
			if c.Name != labels && c.Name != attentionMask && c.Name != positionIDs {
				likely = append(likely, c.Name)
			}
		}
	}
	t.tokens = name
	switch {
	case slices.Contains(lists, name):
	case slices.Contains(all, cmp.Or(name, inputIDs)+" binary"):
		return fmt.Errorf("pipeline: %s: column %q contains bytes instead of token lists (shards store uint8 lists as "+
			"bytes); store tokens as uint16 or wider", t.name, cmp.Or(name, inputIDs))
	case t.hasTensors(cmp.Or(name, inputIDs)):
		return fmt.Errorf("pipeline: %s: column %q contains arrays with inconsistent shapes; "+shapeAdvice, t.name, cmp.Or(name, inputIDs))
	case name != "":
		return fmt.Errorf("pipeline: dataset %s has no token list column named %q; available columns: %q", t.name, name, all)
	case slices.Contains(lists, inputIDs):
		t.tokens = inputIDs
	case slices.Contains(lists, "tokens"):
		t.tokens = "tokens"
	case len(likely) == 1:
		t.tokens = likely[0]
	case len(lists) == 0:
		return fmt.Errorf("pipeline: dataset %s has no column that contains token lists (available columns: %q); "+
			"tokenize the data first", t.name, all)
	default:
		return fmt.Errorf("pipeline: cannot determine the token column of dataset %s; specify one of the list columns %q",
			t.name, lists)
	}
	return nil
}
