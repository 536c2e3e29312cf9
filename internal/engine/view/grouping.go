package view

import (
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
	"github.com/shardfeed/shardfeed/internal/engine/orderedopen"
)

// This file contains the code that Pack and Bucket share. Both use package groups to compute a plan, which assigns rows
// to groups (packed rows or buckets) by their lengths.
//
// Measuring the rows of remote files downloads them. To avoid that, a dataset may store a histogram of row lengths
// for each shard. These "stored lengths" allow each shard to be planned lazily, when it is first read.

// histogramFunc returns a shard's precomputed histogram of row lengths, as a map from length to row count.
type histogramFunc = func(shard int) (map[int]int, error)

// SetOpenScope records the scope in which s was opened, so that packing and bucketing share its concurrency limit.
func (s *Set) SetOpenScope(scope orderedopen.Scope) {
	for _, t := range s.tables() {
		t.openScope = scope
	}
}

// mapChildren applies operation, which packs or buckets a dataset, to each source of s in parallel. It mixes the
// results if s is a mixture, and concatenates them otherwise.
func (s *Set) mapChildren(operation func(*Set) (*Set, error)) (*Set, error) {
	results := make([]*Set, len(s.children))
	// The children run in parallel, but their warnings should appear in order. The tables' scopes still hold their
	// positions from when they were opened, so start from a detached scope.
	first := s.tables()[0]
	err := first.openScope.Detach().Each(first.opts.Context, len(results), func(ctx context.Context, scope orderedopen.Scope, i int) (err error) {
		for _, t := range s.children[i].tables() {
			t.opts.Context, t.openScope = ctx, scope
			t.opts = scope.Hooks(t.opts) // makes callbacks such as Warn wait for the earlier children
		}
		results[i], err = operation(s.children[i])
		return err
	})
	if err != nil {
		CloseAll(results)
		return nil, err
	}
	if isMixture := s.shares != nil; isMixture {
		return s.rebuildMixture(results)
	}
	return Concat(results)
}

// groupConfig returns the configuration for packing or bucketing the dataset's rows into groups of at most size tokens.
// Each table's token column must already have been chosen.
func (s *Set) groupConfig(strategy groups.Strategy, size int) groups.Config {
	tables := s.tables()
	version := fmt.Sprint(s.properties) // identifies the rows in the plan's cache key
	for _, t := range tables {
		version += stabletext.Sprintf(" %s %q", t.lengthReader.Version(), t.tokenColumn)
	}
	cfg := groups.Config{
		Strategy: strategy,
		Size:     size,
		Name:     tables[0].name,
		Version:  version,
		Shards:   s.sizes.Shards,
		Options:  tables[0].opts,
		Lengths:  s.newRowMeasurer().measureRange,
		Stored:   func() (histogramFunc, error) { return s.storedLengthHistograms(strategy) },
	}
	// A unit is the data that is fetched at once: normally one or more shards, but for a large array file, a slice of a
	// shard. If the set is a single such table, plan it slice by slice. Stored lengths describe whole shards, so they
	// then do not apply.
	if fetchedInSlices := len(s.sizes.Units) > len(s.sizes.Shards); fetchedInSlices && len(tables) == 1 {
		cfg.Shards = s.sizes.Units
		cfg.Stored = nil
	}
	return cfg
}

// storedLengthHistograms returns a function that loads each shard's precomputed histogram of row lengths, which allows
// packing to be planned lazily. It returns nil if the histograms are unavailable or not worth using. All rows must then
// be measured, so it warns if that requires a download.
func (s *Set) storedLengthHistograms(strategy groups.Strategy) (histogramFunc, error) {
	t := s.tables()[0]
	var advice string // for the warning below, which only remote files get
	switch {
	case strategy == groups.Buckets:
		advice = "bucketing always requires this download, but packing can avoid it"
	case s.table != nil && s.prefersLazyPlanning():
		histogramOf, err := t.lengthReader.StoredLengths(t.opts.Context, t.tokenColumn)
		if histogramOf != nil || err != nil {
			return histogramOf, err
		}
		// The table has no stored lengths.
		advice = fmt.Sprintf("to avoid the download, use an index created with shardfeed index --lengths %q", t.tokenColumn)
	default: // if the files are remote, s is a selection rather than a whole table
		advice = "to avoid the download, call pack before select, or write the selected rows to a new dataset"
	}
	if s.hasRemoteFiles() {
		t.opts.Warn(fmt.Sprintf("%s: each machine downloads all of column %q once to find the lengths of %d rows; %s",
			s.name, t.tokenColumn, s.numSamples, advice))
	}
	return nil, nil
}

// prefersLazyPlanning reports whether each shard's sequence packing should be computed on first read rather than up
// front. This pays off for remote files, very large datasets and small shards. With a few large local shards, it would
// only delay the first batches.
func (s *Set) prefersLazyPlanning() bool {
	const manyRows, largeShardRows = 1 << 27, 1 << 17
	hasSmallShards := s.numSamples < largeShardRows*len(s.sizes.Shards)
	return s.hasRemoteFiles() || s.numSamples > manyRows || hasSmallShards
}

// planGroups packs or buckets the rows of s as specified by cfg. It returns a dataset whose samples are the resulting
// packed sequences or buckets.
func (s *Set) planGroups(cfg groups.Config) (_ *Set, err error) {
	if slices.ContainsFunc(s.tables(), func(t *sourceTable) bool { return t.fileTraits().HasUnknownTime }) {
		cfg.InMemory = true // without modification times, a cached plan might be stale
	}
	if slices.ContainsFunc(s.tables(), (*sourceTable).isCustom) {
		// The rows of a user's pipeline.Data may change. Measure them all now, so that a change can be detected later.
		if cfg, err = s.preloadLengths(cfg); err != nil {
			return nil, err
		}
	}
	plan, err := groups.Open(cfg.Options.Context, cfg)
	if isLostFile(err) { // a file is missing or corrupt
		plan, err = s.planFromStoredLengths(cfg, err)
	}
	if err != nil {
		return nil, s.locateInvalidLength(err, cfg) // adds the row's location if err is about an invalid length
	}
	sizes := Sizes{Shards: plan.Groups, Units: plan.Units(s.sizes.Units)}
	return &Set{
		child:           s,
		plan:            plan,
		numSamples:      intmath.Sum(plan.Groups),
		sizes:           sizes,
		inheritedFields: s.inheritedFields,
	}, nil
}

// LostBucketFileMessage is the error text for a missing or corrupt file in a bucketed dataset.
const LostBucketFileMessage = "cannot skip a missing or corrupt file in a bucketed dataset; " +
	"restore the file, or start a new run without it"

// planFromStoredLengths plans sequence packing from precomputed row lengths. It is the fallback when the rows cannot be
// measured because a file is missing or corrupt. If there are no usable lengths, it returns an error that wraps cause.
func (s *Set) planFromStoredLengths(cfg groups.Config, cause error) (*groups.Plan, error) {
	if cfg.Strategy == groups.Buckets {
		return nil, fmt.Errorf("%w: %s", cause, LostBucketFileMessage)
	}
	// Stored lengths are usable only if s is a whole table, and the plan divides its rows into the same shards.
	if t := s.table; t != nil && slices.Equal(cfg.Shards, s.sizes.Shards) {
		ctx := cfg.Options.Context
		histogramOf, err := t.lengthReader.StoredLengths(ctx, t.tokenColumn)
		if err != nil {
			return nil, err
		}
		if histogramOf != nil {
			cfg.Stored = func() (histogramFunc, error) { return histogramOf, nil }
			return groups.Open(ctx, cfg)
		}
	}
	return nil, fmt.Errorf("%w: cannot skip this file because packing requires the row lengths of every file; "+
		"restore the file", cause)
}
