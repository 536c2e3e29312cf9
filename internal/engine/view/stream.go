package view

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/engine/endless"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file integrates streams into the tree of sets. A stream reads files sequentially without counting their
// rows. It does so in several lanes, each of which is a sequence of files. A sample number encodes a lane and a
// row within it. pack_stream.go packs streams, and streamreader.go reads them.

// endlessLength is the sentinel epoch length of an infinite stream. It exceeds any real length.
const endlessLength = endless.LaneRows

// OpenStream returns a set with the rows of a stream. length is the number of rows per epoch, or 0 for an
// endless epoch. The caller must close the result, or the final set that it builds from the result.
func OpenStream(cfg stream.Config, length int, mode ReadMode) (*Set, error) {
	if mode == Direct {
		mode = Copied // a stream cannot build the final batches itself, so a Reader copies its rows
	}
	if cfg.Transform != nil { // a transform chooses its own types
		return openStreamSet(cfg, length, mode)
	}
	return openWithFloatConversion(cfg.Options, mode, func(opts storage.Options) (*Set, error) {
		cfg.Options = opts
		return openStreamSet(cfg, length, mode)
	})
}

func openStreamSet(cfg stream.Config, length int, mode ReadMode) (*Set, error) {
	t := newFileTable(cfg.Path, cfg.Options, mode)
	cfg.Options = streamFileOptions(cfg, mode)
	var err error
	if t.stream, err = stream.Open(cfg); err != nil {
		return nil, err
	}
	// The tokens must be truncated even if their first rows have one length. Without a usual name, they may be any list.
	head := t.stream.Head()
	tokensAreUnknown := mode.isPacked() && !hasColumn(head.Columns(), inputIDs) && !hasColumn(head.Columns(), "tokens")
	if spared := head.Traits().SparedLists(cfg.Options.MaxLength); tokensAreUnknown && len(spared) > 0 {
		cfg.Options.Lists = slices.Concat(cfg.Options.Lists, spared)
		if err := t.stream.Reopen(t.openStream, cfg.Options); err != nil {
			return nil, errors.Join(err, t.stream.Close())
		}
	}
	t.Table = t.stream.Head() // a table with the stream's first rows
	s := &Set{
		table:           t,
		numSamples:      bookmark.MaxSamples, // enough numbers for every row of every lane
		epochLength:     cmp.Or(length, endlessLength),
		inheritedFields: inheritedFields{name: t.name, hasStreams: true},
	}
	// Describe the stream for checkpoints, so that resuming can detect a different dataset.
	s.addProperty("a stream")
	s.addFormatProperty()
	s.addHashProperties()
	if cfg.Window > 0 { // the user has chosen the size of the shuffle windows
		s.addProperty("windows of %d rows", cfg.Window)
	}
	return s, nil
}

// streamFileOptions returns the options for reading a stream's files. They are derived from the user's options in cfg,
// which describe the final batches rather than the raw rows.
func streamFileOptions(cfg stream.Config, mode ReadMode) storage.Options {
	opts := cfg.Options
	opts.Pad, opts.Alloc = nil, nil // the Reader pads and allocates the batches
	if mode.isPacked() {
		opts.LooseFill = true // Fill may name columns that these files lack; the Reader checks the names later
	}
	if cfg.Transform != nil {
		opts.LoosePad = false // MaxLength does not apply to the result of a stream's transform, so it needs stored lists
	}
	// Without a transform, the user's column names refer to the stored columns.
	if cfg.Transform == nil {
		if mode.isPacked() {
			// The token type columns mark image tokens, so text-only files may lack them.
			opts.Optional = slices.Concat(opts.Optional, keep.TokenTypes)
		} else {
			opts.Lists = variableLengthColumns(cfg.Options) // read the columns of Options.Pad as variable-length lists
		}
		if mode == PackedWithKeep { // packing with Packing.Keep
			opts.Nulls = true // a kept column is null in documents without values
		}
	}
	// A foreign transform runs in another process, and always receives encoded values with their nulls.
	if cfg.Foreign {
		opts.Whole, opts.Nulls = true, true
	} else if mode.isPacked() {
		opts.Whole = false // packing works on plain lists of tokens, not on encoded values
	}
	return opts
}

// Head returns a set with the first rows of a stream's files. It need not be closed.
func Head(s *stream.Stream) *Set { return Borrowed(s.Head(), s.Path, s.Options) }

// HasStreams reports whether the dataset is a stream or a mixture that includes one.
func (s *Set) HasStreams() bool { return s.hasStreams }

// Endless reports whether the dataset is streamed with no limit on the length of an epoch.
func (s *Set) Endless() bool { return s.hasStreams && s.epochLength == endlessLength }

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

// CheckNoStreams returns an error if the dataset contains a stream. The error says that operation does not support
// streams and ends with advice.
func (s *Set) CheckNoStreams(operation, advice string) error {
	if !s.hasStreams {
		return nil
	}
	return fault.Optionf("pipeline: %s: %s is not supported for streams because their number of rows is unknown; %s",
		s.name, operation, advice)
}

// mixStreams configures s as a mixture that includes streaming sources. shares holds the fraction of samples to draw
// from each source, and length is the epoch length, or 0 for the sources' combined length.
func (s *Set) mixStreams(shares []float64, length int) error {
	// Each stream takes bookmark.MaxSamples sample numbers, and their total must fit in an int.
	if limit := math.MaxInt / bookmark.MaxSamples; len(s.children) >= limit {
		return s.errorf("too many sources (%d): a mixture that contains streams must have fewer than %d", len(s.children), limit)
	}
	totalLength := 0
	for i, child := range s.children {
		if isMixtureWithStreams := child.hasStreams && child.children != nil; isMixtureWithStreams {
			return s.errorf("source %d is itself a mixture, but mixtures that contain streams cannot be nested; "+
				"pass all sources to a single mixture", i)
		}
		totalLength = min(totalLength+child.Len(), endlessLength)
	}
	if err := s.setShares(shares); err != nil {
		return err
	}
	s.epochLength = min(cmp.Or(length, totalLength), endlessLength)
	return nil
}

// TokenCounts returns the source that a sample comes from, and how many of the sample's values are tokens and padding.
// The two counts are known only for rows of packed streams, and are 0 otherwise. The set must contain streams.
func (s *Set) TokenCounts(ctx context.Context, sample int) (source, tokens, padding int, err error) {
	if isMixture := s.children != nil; isMixture {
		source = intervalIndex(s.childStarts, sample)
		s, sample = s.children[source], sample-s.childStarts[source]
	}
	if stream := s.Stream(); stream != nil && stream.Packed() {
		tokens, padding, err = stream.TokenCounts(ctx, sample)
	}
	return source, tokens, padding, err
}
