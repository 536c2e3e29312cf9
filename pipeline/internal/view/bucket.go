package view

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// This file implements bucketing, which groups rows of similar length to reduce padding. Each sample of a
// bucketed set is one bucket, which is expanded into its rows when it is read.

// Bucketing is pipeline.Bucketing.
type Bucketing struct {
	Size    float64   // the limit for a bucket's number of rows times the length of its longest row
	Column  string    // a column of lists to measure, or of precomputed lengths
	Lengths []float64 // the length of each row, as an alternative to Column
}

// Bucket returns a set of buckets, each of which has a size of at most b.Size after padding.
func (s *Set) Bucket(b Bucketing) (buckets *Set, err error) {
	switch {
	case s.sampleKind() != "rows":
		return nil, s.errorf("cannot bucket a dataset that already consists of %s; call pack or bucket only once", s.sampleKind())
	case s.Len() == 0:
		return nil, s.errorf("cannot bucket an empty dataset")
	case !(b.Size > 0) || math.IsInf(b.Size, 1):
		return nil, s.errorf("invalid bucket size %v: must be a finite number greater than 0", b.Size)
	case b.Lengths != nil && b.Column != "":
		return nil, s.errorf("cannot bucket by both an array of lengths and column %q; specify only one of them", b.Column)
	case b.Lengths != nil && s.isWeightedOrMixed():
		return nil, s.errorf("cannot bucket a weighted or mixed dataset by an array of lengths; " +
			"specify a length column, or call bucket first")
	case b.Lengths != nil && len(b.Lengths) != s.Len():
		return nil, s.errorf("expected one length per row, but got %d lengths for %d rows", len(b.Lengths), s.Len())
	case s.children != nil && s.isWeightedOrMixed(): // bucket each source of a mixture separately
		return s.mapChildren(func(child *Set) (*Set, error) { return child.Bucket(b) })
	}
	if err := s.discoverOwnColumns(); err != nil {
		return nil, err
	}
	hasLengthColumn := b.Column != "" && s.tables()[0].hasNumbers(b.Column)
	if b.Lengths != nil || hasLengthColumn {
		buckets, err = s.bucketByLengths(b)
	} else {
		buckets, err = s.bucketByTokens(b)
	}
	if err != nil {
		return nil, err
	}
	// Custom data may change, so remember which column to check against the planned lengths when it is read.
	for _, t := range s.tables() {
		if t.isOwn() && b.Lengths == nil {
			t.ownSource().bucketedBy = cmp.Or(b.Column, t.tokenColumn)
		}
	}
	buckets.buckets = true
	buckets.sorted = true
	buckets.scatteredBy = "calling bucket"
	return buckets, nil
}

// bucketByTokens returns buckets for the lengths of a column of lists.
func (s *Set) bucketByTokens(b Bucketing) (*Set, error) {
	for _, t := range s.tables() {
		if err := t.openLengths(b.Column); err != nil {
			return nil, fmt.Errorf("%w; to bucket rows without a token column, "+
				"specify a column or an array that contains the length of each row", err)
		}
	}
	if b.Size != math.Floor(b.Size) || b.Size > groups.MaxSize {
		return nil, s.errorf("invalid bucket size %s: the number of tokens must be an integer between 1 and %d",
			strconv.FormatFloat(b.Size, 'f', -1, 64), groups.MaxSize)
	}
	tokens := int(b.Size)
	fixed := s.freezeDrawFor("bucket")
	cfg := fixed.groupConfig(groups.Buckets, tokens)
	rounding := "" // rounding changes the buckets, so it is part of the cache key and of cursors
	if multiple := cfg.Options.PadMultiple; multiple > 1 {
		rounding = fmt.Sprintf(" in multiples of %d", multiple)
	}
	cfg.Version += rounding
	buckets, err := fixed.planGroups(cfg)
	if err != nil {
		return nil, err
	}
	buckets.traits = buckets.withFact("%d buckets of %d tokens%s (%08x)", buckets.n, tokens, rounding, buckets.plan.Checksum())
	return buckets, nil
}

// openLengths chooses the list column whose lengths determine the buckets, and sets t.tokenColumn to its name.
// If column is "", it guesses the column. It replaces t.lengths, the table that measures the rows, only if t does
// not already read the column as lists.
func (t *table) openLengths(column string) error {
	columns := t.measurableColumns()
	isCandidate := isList
	if column == "" && slices.ContainsFunc(columns, isRagged) { // when guessing, prefer lists of varying length
		isCandidate = isRagged
	}
	chooseErr := t.chooseTokens(column, columns, isCandidate)
	if chooseErr == nil {
		column = t.tokenColumn
		if chosen := t.Columns()[columnIndex(t.Columns(), column)]; isList(chosen) {
			return nil // the usual case
		}
	}
	// With Options.Whole, a list may appear as a generic value. If that is possible here, reopen the column without
	// that option.
	i := columnIndex(t.Columns(), column)
	isTextOrImage := i >= 0 && (t.Columns()[i].Kind == "string" || t.Columns()[i].Kind == "image")
	mayBeHiddenList := t.opts.Whole && column != "" && !isTextOrImage
	if !mayBeHiddenList {
		return chooseErr // nil if a column was chosen
	}
	lists, err := t.openLists(column)
	if err == nil {
		t.lengths = lists
	}
	return err
}

// measurableColumns returns a copy of the table's columns for chooseTokens, with two kinds changed:
//   - A generic value that is known to be a fixed-length list becomes "number", the kind of a token list.
//   - Text in custom data becomes "binary", so that choosing it fails with the error about bytes.
func (t *table) measurableColumns() []shards.Column {
	columns := slices.Clone(t.Columns())
	files, hasFiles := t.Table.(*shards.Table)
	for i, c := range columns {
		isFixedLengthList := hasFiles && c.Kind == "value" && slices.Contains(files.OneLength(), c.Name)
		isCustomText := t.isOwn() && (c.Kind == "string" || c.Kind == "json")
		if isFixedLengthList {
			columns[i].Kind = "number"
		} else if isCustomText {
			columns[i].Kind = "binary"
		}
	}
	return columns
}

// isRagged reports whether a column contains lists of varying length.
func isRagged(c shards.Column) bool { return isList(c) && c.Ragged() }

// Sorted reports whether the samples are buckets, and whether neighboring buckets have similar lengths.
func (s *Set) Sorted() (buckets, sorted bool) { return s.buckets, s.sorted }

// Neighbours is an order that shuffles whole steps of neighbouring samples. The buckets of a
// step then need little padding together, and take equally long on all ranks.
type Neighbours struct {
	N      int // the number of samples
	Global int // the global batch size
}

// Len implements sampler.Order.
func (o Neighbours) Len() int { return o.N }

// String implements sampler.Order.
func (o Neighbours) String() string {
	return fmt.Sprintf("neighbours/1(%d, global batch %d)", o.N, o.Global)
}

// Epoch implements sampler.Order.
func (o Neighbours) Epoch(seed uint64, epoch int) func(pos int) int {
	// The samples are divided into consecutive blocks of Global samples, plus one short block at a random
	// place. The full blocks are shuffled, and the short block is read last.
	// For example, with N = 10, Global = 4 and shortBlock = 1, the blocks are the samples 0-3, 4-5 and 6-9.
	fullSteps := o.N / o.Global
	blockAt := sampler.Shuffled(fullSteps).Epoch(seed, epoch)
	shortBlock := sampler.Rand(seed, epoch, o.N).IntN(fullSteps + 1)
	return func(pos int) int {
		step, slot := pos/o.Global, pos%o.Global
		if step == fullSteps {
			return shortBlock*o.Global + slot
		}
		block := blockAt(step)
		if block >= shortBlock {
			slot += o.N % o.Global // skip over the short block
		}
		return block*o.Global + slot
	}
}

// expandBuckets replaces the buckets of a step by their rows. The result's Groups marks the boundaries: buckets of 2
// and 3 rows give [0, 2, 5].
func (r *Reader) expandBuckets(ctx context.Context, step batch.Step) (batch.Step, error) {
	expanded := batch.Step{Epoch: step.Epoch, Index: step.Index, Groups: []int{0}}
	for k, bucket := range step.Samples {
		rows, err := r.appendRows(ctx, expanded.Samples, bucket)
		if err != nil {
			return step, err
		}
		if k >= step.Rows() { // the whole bucket is padding
			expanded.Padded += len(rows) - len(expanded.Samples)
		}
		expanded.Samples = rows
		expanded.Groups = append(expanded.Groups, len(rows))
	}
	return expanded, nil
}

// appendRows appends the rows of a bucket.
func (r *Reader) appendRows(ctx context.Context, rows []int, bucket int) ([]int, error) {
	leaf, group := r.set.find(bucket)
	pieces, err := leaf.plan.Group(ctx, group)
	if err != nil {
		return nil, err
	}
	// The plan numbers rows within one source, but r.rows numbers those of all sources end to end.
	source := slices.Index(r.rows.children, leaf.child)
	first := r.rows.childStarts[source]
	for _, p := range pieces {
		rows = append(rows, first+p.Document)
	}
	return rows, nil
}
