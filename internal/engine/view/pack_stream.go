package view

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file sets up packing for a stream. Other tables are packed by a new set, which plans the rows in advance. A
// stream packs its own rows as it reads them, so its set is just reconfigured.

// packStream configures the streaming dataset s to pack its documents into fixed-length rows as it reads them, and
// returns s.
func (s *Set) packStream(p Packing, strategy groups.Strategy) (*Set, error) {
	t := s.table
	if t == nil { // s is not a single stream
		return nil, s.errorf("cannot pack a mixture that contains streams; pack each source first, and then mix them")
	}
	t.setPacking(p)
	t.stream.Pack(stream.Packing{
		Length:          p.Length,
		Strategy:        strategy,
		Keep:            p.Keep,
		Fills:           t.fillValues,
		Drop:            p.TooLong == dropTooLong,
		Needed:          neededColumns(p),
		Decode:          t.decodeJSONMasks,
		FindSpans:       t.findSpans,
		OnOmittedColumn: t.reportOmittedColumn,
		Choose: func(columns []storage.Column, data []batch.Column, name stream.DocumentNamer) (packed, inspected []string, err error) {
			if packed, err = t.chooseStreamColumns(p.Column, columns, data); err != nil {
				return nil, nil, err
			}
			if err := t.reportOmittedColumns(columns, packed); err != nil {
				return nil, nil, err
			}
			return packed, t.inspectedColumns(), t.inspectFirstDocuments(data, name)
		},
	})
	// Record the packing for checkpoints, so that resuming detects a change.
	s.addProperty("packing to length %d by %s", p.Length, strategy)
	if p.TooLong == dropTooLong {
		s.addProperty("no documents longer than a row")
	}
	if len(p.Keep) > 0 { // these columns take up space in the stream's shuffle buffer, so they affect the order
		s.addProperty("keeping %s", formatKeptColumns(p))
	}
	s.packing = &p
	s.tokensPerRow = float64(p.Length)
	return s, nil
}

// chooseStreamColumns returns the columns to pack: the tokens, the loss mask, and the lists that have one value per
// token in at least half of the rows. data[i] contains the first rows of the stream for columns[i].
func (t *sourceTable) chooseStreamColumns(tokenColumn string, columns []storage.Column, data []batch.Column) ([]string, error) {
	// packed starts with the tokens and the loss mask. candidates are the other list columns.
	packed, candidates, err := t.classifyColumns(tokenColumn, columns)
	if err != nil {
		return nil, err
	}
	tokens := newListColumn(data[columnIndex(columns, t.tokenColumn)])
	for _, name := range candidates {
		votes, anyOmitted := compareWithTokens(newListColumn(data[columnIndex(columns, name)]), tokens)
		switch {
		case anyOmitted && t.isOptional(name):
			// Rows may omit this column because it has a fill value. The stream finds and adds such columns itself.
		case votes >= 0: // at least as many rows match as differ
			packed = append(packed, name)
		}
	}
	return packed, nil
}

// compareWithTokens compares the row lengths of lists and tokens. votes is the number of matches minus the number of
// mismatches. anyOmitted reports whether any row has tokens but an empty list.
func compareWithTokens(lists, tokens listColumn) (votes int, anyOmitted bool) {
	for row := range lists.Rows {
		_, length := lists.row(row)
		_, tokenCount := tokens.row(row)
		votes += keep.LengthVote(length, tokenCount)
		if length == 0 && tokenCount > 0 {
			anyOmitted = true
		}
	}
	return votes, anyOmitted
}
