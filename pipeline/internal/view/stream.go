package view

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/pipeline/internal/keep"
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// This file integrates streams into the tree of sets. A stream reads files sequentially without counting their
// rows. It does so in several lanes, each of which is a sequence of files. A sample number encodes a lane and a
// row within it.

// OpenStream returns a set with the rows of a stream. length is the number of rows per epoch, or 0 for an
// endless epoch. The caller closes the topmost set.
func OpenStream(cfg stream.Config, length int, use Use) (*Set, error) {
	t := &table{
		open:       filesAt(cfg.Path),
		openStream: shards.OpenStream,
		path:       cfg.Path,
		name:       redact.Path(cfg.Path),
		opts:       cfg.Options,
		use:        max(use, Copied), // at least Copied: a Reader always copies a stream's rows into the batches
	}
	if t.opts.Whole && !use.packs() { // rows that are read individually are not padded
		t.opts.Pad = nil
	}
	cfg.Options = streamFileOptions(cfg, use)
	var err error
	if t.stream, err = stream.Open(cfg); err != nil {
		return nil, err
	}
	t.Table = t.stream.Head() // a table with the stream's first rows
	// withFact records a phrase in saved cursors, so that resuming can detect a different dataset.
	s := &Set{
		table:  t,
		n:      bookmark.Samples,                 // enough numbers for every row of every lane
		length: cmp.Or(length, sampler.LaneRows), // LaneRows is a huge length that stands for "endless"
		traits: traits{name: t.name, streams: true}.withFact("a stream"),
	}
	if cfg.Window > 0 {
		s.traits = s.withFact("windows of %d rows", cfg.Window)
	}
	return s, nil
}

// streamFileOptions converts the user's options, which describe the final batches, to those for reading the files.
func streamFileOptions(cfg stream.Config, use Use) shards.Options {
	opts := cfg.Options
	hasTransform := cfg.Transform != nil
	if !use.packs() && !hasTransform { // Pad names stored columns, which must be read as variable-length lists
		opts.Lists = withPadded(opts)
	}
	opts.Pad, opts.Alloc = nil, nil // the Reader pads and allocates the batches
	if cfg.Foreign {                // Foreign means that the transform runs in another process, on encoded values
		opts.Whole, opts.Nulls = true, true
	} else if use.packs() {
		opts.Whole = false // packing works on plain lists of tokens, not on encoded values
		if use == Kept && !hasTransform {
			// The columns of Packing.Keep are read along with the tokens. They are null in documents without values.
			opts.Nulls = true
		}
	}
	if use.packs() {
		opts.LooseFill = true // Fill may name columns that these files lack; the Reader checks the names later
		if !hasTransform {
			// These columns mark image tokens, so text-only files may not have them.
			opts.Optional = slices.Concat(opts.Optional, keep.TokenTypes)
		}
	}
	return opts
}

// Head returns a set with the first rows of a stream's files. It need not be closed.
func Head(s *stream.Stream) *Set { return Borrowed(s.Head(), s.Path, s.Options) }

// Borrowed returns a set with the rows of an open table. It need not be closed.
func Borrowed(t *shards.Table, path string, opts shards.Options) *Set {
	refuse := func(shards.Options) (Table, error) {
		return nil, errors.New("pipeline: a table passed to Borrowed cannot be reopened with different columns; use Files instead")
	}
	return (&table{Table: t, open: refuse, name: redact.Path(path), opts: opts, borrowed: true}).set()
}

// HasStreams reports whether the set is a stream, or a mixture with one.
func (s *Set) HasStreams() bool { return s.streams }

// Endless reports whether an epoch has no end.
func (s *Set) Endless() bool { return s.streams && s.length == sampler.LaneRows }

// Stream returns the set's stream, or nil if the set is not a single stream.
func (s *Set) Stream() *stream.Stream {
	if s.table == nil {
		return nil
	}
	return s.table.stream
}

// Streams returns the streams at the leaves of the set, from left to right.
func (s *Set) Streams() (all []*stream.Stream) {
	for _, t := range s.tables() {
		if t.stream != nil {
			all = append(all, t.stream)
		}
	}
	return all
}

// RefuseStreams fails if the set has streams. instead says what to use in place of an operation.
func (s *Set) RefuseStreams(operation, instead string) error {
	if !s.streams {
		return nil
	}
	return fault.Optionf("pipeline: %s: %s is not supported for streams because their number of rows is unknown; %s",
		s.name, operation, instead)
}

// mixStreams completes a mixture that has streams. Its order comes from package streamstate.
func (s *Set) mixStreams(shares []float64, length int) error {
	// Each stream takes bookmark.Samples sample numbers, and their total must fit in an int.
	if most := math.MaxInt / bookmark.Samples; len(s.children) >= most {
		return s.errorf("too many sources (%d): a mixture that contains streams must have fewer than %d", len(s.children), most)
	}
	totalLength := 0
	for i, child := range s.children {
		if child.streams && child.children != nil {
			return s.errorf("source %d is a mixture that contains streams, which cannot be nested; "+
				"pass all sources to a single mixture", i)
		}
		totalLength = min(totalLength+child.Len(), sampler.LaneRows)
	}
	s.setShares(shares)
	s.length = min(cmp.Or(length, totalLength), sampler.LaneRows)
	return nil
}

// packStream configures a stream to pack its rows.
func (s *Set) packStream(p Packing, strategy groups.Strategy) (*Set, error) {
	t := s.table
	if t == nil {
		return nil, s.errorf("cannot pack a mixture that contains streams; pack each source first, and then mix them")
	}
	t.setPacking(p)
	t.stream.Pack(stream.Packing{
		Length:   p.Length,
		Strategy: strategy,
		Keep:     p.Keep,
		Fills:    t.fills,
		Drop:     p.TooLong == drop,
		LeftOut:  t.warnOfLeftOut,
		Split:    t.warnOfSplit,
		Choose: func(columns []shards.Column, rows []batch.Column) ([]string, error) {
			return t.chooseLists(p.Column, columns, rows)
		},
	})
	s.traits = s.withFact("packing to length %d by %s", p.Length, strategy)
	if p.TooLong == drop {
		s.traits = s.withFact("no documents longer than a row")
	}
	if len(p.Keep) > 0 { // kept columns count toward the size of a shuffle window, so they affect the order
		s.traits = s.withFact("keeping %s", keptNames(p))
	}
	s.packing = &p
	s.tokensPerRow = float64(p.Length)
	return s, nil
}

// chooseLists inspects the first rows of a stream, and returns the columns to pack: the tokens, and the lists
// that have one value per token in most rows.
func (t *table) chooseLists(column string, columns []shards.Column, rows []batch.Column) ([]string, error) {
	packed, candidates, err := t.choosePacked(column, columns)
	if err != nil {
		return nil, err
	}
	tokens := cellsOf(rows[columnIndex(columns, t.tokenColumn)])
	for _, name := range candidates {
		lists := cellsOf(rows[columnIndex(columns, name)])
		votes := 0 // the rows whose length matches their tokens, minus those whose length does not
		someRowsOmit := false
		for k := range lists.Rows {
			_, length := lists.row(k)
			_, tokenCount := tokens.row(k)
			votes += keep.LengthVote(length, tokenCount)
			someRowsOmit = someRowsOmit || length == 0 && tokenCount > 0
		}
		if someRowsOmit && t.isOptional(name) { // the stream adds such optional columns itself
			continue
		}
		if votes >= 0 {
			packed = append(packed, name)
		} else {
			t.warnOfLengths(name)
		}
	}
	mask := columnIndex(columns, attentionMask)
	hasUnusedMask := mask >= 0 && isList(columns[mask]) && t.lossMask != attentionMask
	if hasUnusedMask && hasZero(rows[mask]) {
		t.opts.Warn(fmt.Sprintf("%s: the rows are padded (attention_mask contains zeros), "+
			"and packing treats the padding as tokens; %s", t.name, paddingAdvice))
	}
	return packed, nil
}

// Describe finds the columns of the streams, and then those of the batches. NewReader leaves that to
// the caller if there are streams, since it may call their transforms.
func (r *Reader) Describe(ctx context.Context) error {
	err := parallel.For(ctx, len(r.tables), parallel.Requests, func(ctx context.Context, i int) error {
		if s := r.tables[i].stream; s != nil {
			return s.Describe(ctx)
		}
		return nil
	})
	if err != nil {
		return err
	}
	r.Columns = nil
	for _, t := range r.tables { // an earlier call may have failed halfway
		t.columns, t.empty, t.masks = nil, nil, nil
	}
	return r.describe(ctx)
}

// typedTables returns the tables that have columns. It leaves out opaque streams, whose rows are bytes
// that only another process understands.
func (r *Reader) typedTables() []*table {
	return slices.DeleteFunc(slices.Clone(r.tables), (*table).isOpaque)
}

func (t *table) isOpaque() bool { return t.stream != nil && t.stream.Opaque() }

// Await waits until the streams have the given samples in memory. It requests all of them before waiting, so
// that the lanes work in parallel.
func (r *Reader) Await(ctx context.Context, samples []int) error {
	if !r.set.streams {
		return nil
	}
	// When a run resumes with a different dataset or settings, the sampler returns -1 for the samples of earlier steps.
	const unknownSample = -1
	if slices.Contains(samples, unknownSample) {
		return fault.Optionf("pipeline: cannot read a step from before the most recent change to the run's dataset or settings; " +
			"resume from a state saved before that change")
	}
	if err := r.set.check(samples); err != nil {
		return err
	}
	for _, sample := range samples {
		if leaf, row := r.set.find(sample); leaf.streams {
			leaf.table.stream.Want(row)
		}
	}
	// After a resume, every stream must finish checking for changes, even if this step does not read from it.
	for _, t := range r.tables {
		if t.stream == nil {
			continue
		}
		if err := t.stream.AwaitCheck(ctx); err != nil {
			return err
		}
	}
	for _, sample := range samples {
		if leaf, row := r.set.find(sample); leaf.streams {
			if err := leaf.table.stream.Await(ctx, row); err != nil {
				return err
			}
		}
	}
	return nil
}

// Origin describes the file and row of a sample from a stream. It returns "" for other samples.
func (r *Reader) Origin(sample int) string {
	if !r.set.streams || r.set.check([]int{sample}) != nil {
		return ""
	}
	if leaf, row := r.set.find(sample); leaf.streams {
		return leaf.table.stream.Origin(row)
	}
	return ""
}

// OpaqueRows returns the row of each sample that is from an opaque stream, and nil for the others.
func (r *Reader) OpaqueRows(ctx context.Context, samples []int) (_ [][]byte, err error) {
	rows := make([][]byte, len(samples))
	if !r.set.streams {
		return rows, nil
	}
	if err := r.Await(ctx, samples); err != nil {
		return nil, err
	}
	for k, sample := range samples {
		if leaf, row := r.set.find(sample); leaf.streams && leaf.table.isOpaque() {
			if rows[k], err = leaf.table.stream.Bytes(ctx, row); err != nil {
				return nil, err
			}
		}
	}
	return rows, nil
}

// TokenCounts returns the index of the source that has a sample, in a set with streams. For a row of a
// packed stream, it also returns how many of its values are tokens, and how many are padding.
func (s *Set) TokenCounts(ctx context.Context, sample int) (source, tokens, padding int, err error) {
	if s.children != nil {
		source = intervalIndex(s.childStarts, sample)
		s, sample = s.children[source], sample-s.childStarts[source]
	}
	if stream := s.Stream(); stream != nil && stream.Packed() {
		tokens, padding, err = stream.TokenCounts(ctx, sample)
	}
	return source, tokens, padding, err
}
