package view

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/pipeline/internal/orderedopen"
	"github.com/shardfeed/shardfeed/shards"
)

// CloseAll closes the sets that aren't nil, after an error.
func CloseAll(sets []*Set) {
	for _, s := range sets {
		if s != nil {
			_ = s.Close()
		}
	}
}

// mapChildren applies pack or bucket to the parts of a mixture or concatenation, in parallel.
func (s *Set) mapChildren(operation func(*Set) (*Set, error)) (*Set, error) {
	parts := make([]*Set, len(s.children))
	opening := orderedopen.WithoutTurn(s.tables()[0].opts.Context)
	err := orderedopen.Each(opening, len(parts), func(ctx context.Context, i int) (err error) {
		for _, t := range s.children[i].tables() {
			t.opts.Context = ctx
			t.opts = orderedopen.Hooks(t.opts)
		}
		parts[i], err = operation(s.children[i])
		return err
	})
	if err != nil {
		CloseAll(parts)
		return nil, err
	}
	if s.shares != nil {
		return s.remix(parts)
	}
	return Concat(parts)
}

// group returns the groups of the set's rows. Its tables must know their column of tokens.
func (s *Set) group(strategy groups.Strategy, size int) (*Set, error) {
	tables, version := s.tables(), fmt.Sprint(s.facts)
	for _, t := range tables {
		version += fmt.Sprintf(" %s %q", t.lengths.Version(), t.tokens)
	}
	opts := tables[0].opts
	cfg := groups.Config{
		Strategy: strategy, Size: size, Name: tables[0].name, Version: version, Shards: s.sizes.Shards, Options: opts, Lengths: s.lengthsFunc(),
		Stored: func() (func(int) (map[int]int, error), error) { return s.storedLengths(strategy) },
	}
	if len(s.sizes.Units) > len(cfg.Shards) && len(tables) == 1 { // slices of arrays, whose rows have one length
		cfg.Shards, cfg.Stored = s.sizes.Units, func() (func(int) (map[int]int, error), error) { return nil, nil }
	}
	return s.planned(cfg)
}

// planned returns the groups of a plan for the set's rows.
func (s *Set) planned(cfg groups.Config) (*Set, error) {
	plan, err := s.openPlan(cfg)
	if err != nil {
		return nil, err
	}
	return &Set{child: s, plan: plan, n: starts(plan.Groups)[len(plan.Groups)], sizes: Sizes{plan.Groups, plan.Units(s.sizes.Units)}, traits: s.traits}, nil
}

// storedLengths returns the stored lengths if a plan should be made from them. A few large local shards are
// better planned at once, than by the first batches of each run.
func (s *Set) storedLengths(strategy groups.Strategy) (counts func(shard int) (map[int]int, error), err error) {
	const many, large = 1 << 27, 1 << 17
	t, remote := s.tables()[0], slices.ContainsFunc(s.Tables(), (*shards.Table).Remote)
	advice := "to avoid that, pack first and select afterwards, or write the selected rows once"
	if strategy == groups.Buckets {
		advice = "pack can avoid that, and bucket can't"
	} else if s.table != nil && (remote || s.n > many || s.n < large*len(s.sizes.Shards)) {
		counts, err = t.lengths.StoredLengths(t.opts.Context, t.tokens)
		advice = fmt.Sprintf("to avoid that, read an index from shardfeed index --lengths %q", t.tokens)
	}
	if counts == nil && err == nil && remote {
		t.opts.Warn(fmt.Sprintf("%s: each machine downloads all of column %q once, to find the lengths of %d rows: %s", s.name, t.tokens, s.n, advice))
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

// lengthsIn returns the number of tokens in the rows from first to end-1. units has the first row of
// each unit of the tables.
func (s *Set) lengthsIn(ctx context.Context, first, end int, units map[*Set][]int) ([]int, error) {
	if t := s.table; t != nil {
		return t.lengths.LengthsIn(ctx, t.tokens, first, end)
	}
	type wanted struct{ row, at int }
	byTable, lengths := map[*Set][]wanted{}, make([]int, end-first)
	for at := range lengths {
		leaf, row := s.find(first + at)
		byTable[leaf] = append(byTable[leaf], wanted{row, at})
	}
	for leaf, rows := range byTable {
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

// isShortGap reports whether the rows between two selected ones may be read with them. A unit
// without a selected row must not be fetched.
func isShortGap(row, next int, units []int) bool {
	return next-row < 2 || next-row < 256 && interval(units, next)-interval(units, row) < 2
}

func isList(c shards.Column) bool {
	return len(c.Shape) > 0 && (c.Kind == "number" || c.Kind == "bool")
}

// asNumbers describes bytes as a list of uint8. Shards store such lists as bytes, also those that
// were booleans.
func asNumbers(c shards.Column) shards.Column {
	if c.Kind == "binary" {
		c.Kind = "number"
	}
	return c
}

func hasTokens(c shards.Column) bool {
	return len(c.Shape) == 1 && c.Kind == "number" && c.Type < batch.Float16
}

// chooseTokens sets t.tokens to the named column, or guesses it among those that fit.
func (t *table) chooseTokens(name string, columns []shards.Column, fits func(shards.Column) bool) error {
	var lists, likely, all []string
	for _, c := range columns {
		if all = append(all, describeColumn(c)); fits(c) {
			lists = append(lists, c.Name)
			if c.Name != labels && c.Name != attentionMask && c.Name != positionIDs {
				likely = append(likely, c.Name)
			}
		}
	}
	switch t.tokens = name; {
	case slices.Contains(lists, name):
	case slices.Contains(all, cmp.Or(name, inputIDs)+" binary"):
		return fmt.Errorf("pipeline: %s has bytes in column %q, which is how shards store lists of uint8: store tokens as uint16 or wider", t.name, cmp.Or(name, inputIDs))
	case name != "":
		return fmt.Errorf("pipeline: %s has no column %q with lists of tokens: its columns are %q", t.name, name, all)
	case slices.Contains(lists, inputIDs):
		t.tokens = inputIDs
	case slices.Contains(lists, "tokens"):
		t.tokens = "tokens"
	case len(likely) == 1:
		t.tokens = likely[0]
	case len(lists) == 0:
		return fmt.Errorf("pipeline: %s has no column with lists of tokens, only %q: tokenize it first", t.name, all)
	default:
		return fmt.Errorf("pipeline: %s has lists in the columns %q: name the column with the tokens", t.name, lists)
	}
	return nil
}
