package view

import (
	"cmp"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
)

// This file sets up packing, which joins documents into rows of a fixed length. It validates the options, and plans
// which documents go in each row. pack_inputs.go chooses the columns to read, and pack_batch.go builds the batches.

// Packing holds the options for Pack. It mirrors pipeline.Packing, which documents the fields.
type Packing struct {
	Length           int
	Column, Strategy string
	Pad              int
	LossMask         string
	Flatten          bool
	Keep             []string
	TooLong          string
}

// dropTooLong is the value of Packing.TooLong that leaves out documents longer than a row, instead of splitting them.
const dropTooLong = "drop"

// Pack packs the dataset's documents into rows of p.Length tokens and returns the dataset of packed rows.
func (s *Set) Pack(p Packing) (*Set, error) {
	strategy := cmp.Or(groups.Strategy(p.Strategy), groups.BestFit)
	if err := s.checkPacking(p, strategy); err != nil {
		return nil, err
	}
	if s.hasStreams {
		return s.packStream(p, strategy)
	}
	if s.children != nil { // a mixture or concatenation: pack each source separately
		return s.mapChildren(func(child *Set) (*Set, error) { return child.Pack(p) })
	}
	documents, err := s.openForPacking(p)
	if err != nil {
		return nil, err
	}
	return documents.packDocuments(p, strategy)
}

// Packed reports whether the dataset uses sequence packing.
func (s *Set) Packed() bool { return s.packing != nil }

// checkPacking validates the arguments of Pack.
func (s *Set) checkPacking(p Packing, strategy groups.Strategy) error {
	switch {
	case s.sampleKind() != "rows":
		return s.errorf("cannot pack a dataset that is already packed or bucketed (it consists of %s); "+
			"call pack or bucket only once", s.sampleKind())
	case p.Length < 1 || p.Length > groups.MaxSize:
		return s.errorf("invalid packed length %d: must be between 1 and %d", p.Length, groups.MaxSize)
	case strategy != groups.BestFit && strategy != groups.Concat:
		return s.errorf("invalid packing strategy %q: must be %q or %q", p.Strategy, groups.BestFit, groups.Concat)
	case p.TooLong != "" && p.TooLong != dropTooLong:
		return fault.Optionf("pipeline: invalid Packing.TooLong %q: must be %q or unset", p.TooLong, dropTooLong)
	}
	return s.checkKeep(p, strategy)
}

// openForPacking reopens the dataset's tables with only the columns needed for sequence packing and returns the dataset
// to pack. This is s itself, except for raw token files, which may be reopened to split long documents at p.Length.
func (s *Set) openForPacking(p Packing) (*Set, error) {
	if err := s.discoverCustomColumns(); err != nil {
		return nil, err
	}
	documents := s
	for _, t := range s.tables() {
		t.setPacking(p)
		if err := t.openPackedColumns(p.Column); err != nil {
			return nil, err
		}
		if !t.splitsAtDefaultLength() {
			continue
		}
		if p.TooLong == dropTooLong {
			return nil, fault.Optionf("pipeline: %s: Packing.TooLong is not supported for token files because "+
				"their long documents are split during reading; omit the option", t.name)
		}
		documents = documents.splitDocumentsAt(t, p.Length)
	}
	return documents, nil
}

// splitsAtDefaultLength reports whether t reads documents from raw token files with no explicit maximum length
// (Options.Tokens), so that long documents are split at a default length.
func (t *sourceTable) splitsAtDefaultLength() bool {
	return t.opts.Documents && t.opts.Tokens == 0 && t.tokenColumn == "tokens"
}

// splitDocumentsAt reopens the token files of t so that long documents are split every length tokens, and returns the
// resulting dataset.
//
// This changes the row indices, so it is not possible if s is a subset of t or if a prebuilt index fixes the length. In
// those cases, splitDocumentsAt warns and returns s.
func (s *Set) splitDocumentsAt(t *sourceTable, length int) *Set {
	if isWholeTable := s.table == t; isWholeTable {
		t.opts.Tokens = length
		if err := t.reopenWithColumns(columnNames(t.Columns())); err == nil {
			return t.newSet()
		}
		t.opts.Tokens = 0 // reopening has failed, as it does with an index, so keep the table that is open
	}
	t.opts.Warn(fmt.Sprintf("%s: long documents are split at the default length instead of the packed length, "+
		"which may add unnecessary splits; set Options.Tokens to %d, and use the same value if you run shardfeed index",
		t.name, length))
	return s
}

// packDocuments assigns the documents in s to rows of p.Length tokens and returns the dataset of packed rows. s must be
// the result of openForPacking.
func (s *Set) packDocuments(p Packing, strategy groups.Strategy) (*Set, error) {
	// The plan requires the same documents in every epoch. If s is weighted, freeze one epoch's samples.
	documents := s.Freeze()
	if err := documents.inspectFirstRows(); err != nil {
		return nil, err
	}
	packed, err := documents.planGroups(documents.packingConfig(p, strategy))
	if err != nil {
		return nil, err
	}
	dropped := packed.plan.TooLong // the number of documents that Packing.TooLong has left out
	if packed.numSamples == 0 {
		packed.plan.Close()
		if dropped > 0 {
			return nil, s.errorf("all %d documents exceed the packed length of %d tokens and were dropped by "+
				"Packing.TooLong; increase the packed length", dropped, p.Length)
		}
		return nil, s.errorf("there are no tokens to pack: all %d rows are empty", s.Len())
	}
	if dropped > 0 {
		s.warn(fmt.Sprintf("%s: dropping %d of %d documents because they exceed the packed length of %d tokens",
			s.name, dropped, s.Len(), p.Length))
	}
	tokens := intmath.Sum(packed.plan.Tokens)
	packed.packing = &p
	packed.tokensPerRow = float64(tokens) / float64(packed.numSamples)

	// Record the packing for checkpoints, so that resuming detects a change.
	packed.addProperty("packing to length %d by %s", p.Length, strategy)
	packed.addProperty("%d tokens in %d packed rows (%08x)", tokens, packed.numSamples, packed.plan.Checksum())
	if p.TooLong == dropTooLong {
		packed.addProperty("%d documents longer than a row left out", dropped)
	}
	return packed, nil
}

// packingConfig returns the configuration for planning which documents go in each row. Options that affect the plan
// are added to cfg.Version, which is part of its cache key.
func (s *Set) packingConfig(p Packing, strategy groups.Strategy) groups.Config {
	cfg := s.groupConfig(strategy, p.Length)
	switch {
	case p.TooLong == dropTooLong:
		cfg.Drop = true
		cfg.Version += " dropping"
	case len(p.Keep) > 0:
		cfg.Version += " keeping " + formatKeptColumns(p)
		// A document with kept values cannot be split. cfg.Stored provides document lengths that were saved with the
		// dataset, which let the plan postpone reading the documents. For local files, read them all now instead, so
		// that a forbidden split fails before training.
		if !s.hasRemoteFiles() {
			cfg.Stored = nil
		}
	}
	s.inspectLongDocuments(&cfg)
	return cfg
}
