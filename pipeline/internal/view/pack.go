package view

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/pipeline/internal/keep"
	"github.com/shardfeed/shardfeed/shards"
)

// This file sets up packing, which joins documents into rows of a fixed length. It chooses the columns to pack,
// and plans which documents go in each row. packedbatch.go builds the batches. Besides per-token columns, there
// are "kept" columns (Packing.Keep) and "optional" ones, which a document may omit (optional.go).

// Packing is pipeline.Packing.
type Packing struct {
	Length           int
	Column, Strategy string
	Pad              int
	LossMask         string
	Flatten          bool
	Keep             []string
	TooLong          string
}

// drop is the value of Packing.TooLong that leaves out documents.
const drop = "drop"

// These are the column names that Hugging Face transformers uses.
const inputIDs, labels, positionIDs, attentionMask = "input_ids", "labels", "position_ids", "attention_mask"

// Pack returns rows that are packed from the documents of the set.
func (s *Set) Pack(p Packing) (*Set, error) {
	strategy := cmp.Or(groups.Strategy(p.Strategy), groups.BestFit)
	switch {
	case s.sampleKind() != "rows":
		return nil, s.errorf("cannot pack a dataset that already consists of %s; call pack or bucket only once", s.sampleKind())
	case p.Length < 1 || p.Length > groups.MaxSize:
		return nil, s.errorf("invalid packed length %d: must be between 1 and %d", p.Length, groups.MaxSize)
	case strategy != groups.BestFit && strategy != groups.Concat:
		return nil, s.errorf("invalid packing strategy %q: must be %q or %q", p.Strategy, groups.BestFit, groups.Concat)
	case p.TooLong != "" && p.TooLong != drop:
		return nil, fault.Optionf("pipeline: invalid Packing.TooLong %q: must be %q or unset", p.TooLong, drop)
	}
	if err := s.checkKeep(p, strategy); err != nil {
		return nil, err
	}
	switch {
	case s.streams:
		return s.packStream(p, strategy)
	case s.children != nil:
		return s.mapChildren(func(child *Set) (*Set, error) { return child.Pack(p) })
	}
	if err := s.discoverOwnColumns(); err != nil {
		return nil, err
	}
	for _, t := range s.tables() {
		t.setPacking(p)
		if err := t.openTokens(p.Column); err != nil {
			return nil, err
		}
		// With Options.Documents, raw token files have a row per document, and split documents that are longer than
		// Options.Tokens. If the user has not set that limit, use the packed length instead of the default.
		splitsAtDefaultLength := t.opts.Documents && t.opts.Tokens == 0 && t.tokenColumn == "tokens"
		if splitsAtDefaultLength {
			if p.TooLong == drop {
				return nil, fault.Optionf("pipeline: %s: Packing.TooLong is not supported for token files because "+
					"their long documents are split during reading; omit the option", t.name)
			}
			s = s.splitDocumentsAt(t, p.Length)
		}
	}
	return s.packDocuments(p, strategy)
}

// packDocuments returns the packed rows of a set whose tables are ready for packing. It records the facts that
// identify the packing in cursors, and reports dropped documents.
func (s *Set) packDocuments(p Packing, strategy groups.Strategy) (*Set, error) {
	documents := s.freezeDrawFor("pack")
	packed, err := documents.planPackedRows(p, strategy)
	if err != nil {
		return nil, err
	}
	if packed.n == 0 {
		packed.plan.Close()
		if packed.plan.TooLong > 0 {
			return nil, s.errorf("all %d documents exceed the packed length of %d tokens and were dropped by "+
				"Packing.TooLong; increase the packed length", packed.plan.TooLong, p.Length)
		}
		return nil, s.errorf("there are no tokens to pack: all %d rows are empty", s.Len())
	}
	tokens := sumOf(packed.plan.Tokens)
	packed.traits = packed.withFact("packing to length %d by %s", p.Length, strategy)
	packed.traits = packed.withFact("%d tokens in %d packed rows (%08x)", tokens, packed.n, packed.plan.Checksum())
	packed.packing = &p
	packed.tokensPerRow = float64(tokens) / float64(packed.n)
	if p.TooLong == drop {
		packed.traits = packed.withFact("%d documents longer than a row left out", packed.plan.TooLong)
	}
	if n := packed.plan.TooLong; n > 0 {
		s.warn(fmt.Sprintf("%s: dropping %d of %d documents because they exceed the packed length of %d tokens",
			s.name, n, s.Len(), p.Length))
	}
	return packed, nil
}

// planPackedRows decides which documents go in each row. Options that affect the plan are added to cfg.Version,
// which is part of its cache key.
func (s *Set) planPackedRows(p Packing, strategy groups.Strategy) (*Set, error) {
	cfg := s.groupConfig(strategy, p.Length)
	cfg.Drop = p.TooLong == drop
	if cfg.Drop {
		cfg.Version += " dropping"
	}
	if cfg.Drop || len(p.Keep) == 0 {
		return s.planGroups(cfg)
	}
	// A document with kept values cannot be split. The plan calls cfg.Split before it splits a document, and
	// refuseSplitting returns an error if that document has such values.
	cfg.Version += " keeping " + keptNames(p)
	cfg.Split = func(ctx context.Context, document, tokens int) error {
		leaf, row := s.find(document)
		return leaf.table.refuseSplitting(ctx, row, tokens, p.Length)
	}
	// Stored lengths let the plan postpone reading documents. If all files are local, ignore them and plan everything
	// now, so that a document that is too long fails before training.
	if !slices.ContainsFunc(s.Tables(), (*shards.Table).Remote) {
		cfg.Stored = nil
	}
	return s.planGroups(cfg)
}

// Packed reports whether the samples are packed rows.
func (s *Set) Packed() bool { return s.packing != nil }

// splitDocumentsAt reopens a table of token files so that long documents are split at the packed length instead
// of the default length. This renumbers the rows. If a selection or an index depends on the row numbers, it
// warns and leaves the table unchanged.
func (s *Set) splitDocumentsAt(t *table, length int) *Set {
	t.opts.Tokens = length
	if s.table == t { // no selection lies between the set and the table
		err := t.reopenWith(columnNames(t.Columns()))
		if err == nil {
			return t.set()
		}
	}
	t.opts.Tokens = 0
	t.opts.Warn(fmt.Sprintf("%s: long documents are split at the default length instead of the packed length, which may add unnecessary splits; "+
		"set Options.Tokens to %d, and use the same value if you run shardfeed index",
		t.name, length))
	return s
}

// openTokens reopens the table with only the token column, the other per-token columns and the kept columns.
func (t *table) openTokens(column string) error {
	packed, candidates, err := t.choosePacked(column, t.Columns())
	if err != nil {
		return err
	}
	kept, err := t.storedKept()
	if err != nil {
		return err
	}
	// Unless they are kept, stored positions are replaced with generated ones. Note that for a later warning.
	if columnIndex(t.Columns(), positionIDs) >= 0 && !slices.Contains(kept, positionIDs) && t.tokenColumn != positionIDs {
		t.leftOut = append(t.leftOut, positionIDs)
	}
	t.padding = newPaddingCheck(t)
	if len(candidates) == 0 {
		return t.reopenWith(slices.Concat(packed, kept))
	}
	// Open the candidates too, to test which have one value per token. Then reopen with only those that do.
	originalNulls := t.opts.Nulls
	t.opts.Nulls = true // allow nulls for now, since those columns may be left out
	if err := t.reopenWith(slices.Concat(packed, candidates, kept)); err != nil {
		return err
	}
	for _, name := range candidates {
		perToken, err := t.hasValuePerToken(name)
		if err != nil {
			return err
		}
		if perToken {
			packed = append(packed, name)
			continue
		}
		if isList(t.Columns()[columnIndex(t.Columns(), name)]) { // binary columns are not reported as omitted
			t.leftOut = append(t.leftOut, name)
		}
		t.warnOfLengths(name)
	}
	t.opts.Nulls = originalNulls
	return t.reopenWith(slices.Concat(packed, kept))
}

// choosePacked sets t.tokenColumn, and sorts out the columns. packed lists the required ones: the tokens, and then the
// loss mask. candidates lists the other list columns, which are packed if they turn out to have one value per token.
func (t *table) choosePacked(column string, columns []shards.Column) (packed, candidates []string, err error) {
	columns = slices.DeleteFunc(slices.Clone(columns), func(c shards.Column) bool { return slices.Contains(t.keep, c.Name) })
	if err := t.chooseTokens(column, columns, hasTokens); err != nil {
		return nil, nil, err
	}
	packed = []string{t.tokenColumn}
	// An optional loss mask may exist only in other sources. Reader.describePacked checks it once they are all known.
	maskCheckedLater := columnIndex(columns, t.lossMask) < 0 && t.isOptional(t.lossMask)
	if t.lossMask != "" && !maskCheckedLater {
		if err := t.checkLossMask(t.lossMask, columns); err != nil {
			return nil, nil, err
		}
		packed = append(packed, t.lossMask)
	}
	isMeantAsArray := func(name string) bool { return name == labels || t.isOptional(name) || t.hasTensors(name) }
	for _, c := range columns {
		_, matrix := t.opts.Matrices[c.Name]
		switch {
		case matrix || slices.Contains([]string{t.tokenColumn, t.lossMask, inputIDs, attentionMask, positionIDs}, c.Name):
			continue // these have a role of their own, or are never packed
		case isList(asNumbers(c)):
			candidates = append(candidates, c.Name)
		case c.Kind == "image":
			t.leftOutImages = append(t.leftOutImages, c.Name)
		case c.Kind == "json" && isMeantAsArray(c.Name):
			t.warnOfMask(c.Name, "the column contains JSON instead of numeric lists; use only numbers, and "+shapeAdvice)
		case c.Kind == "json" && strings.Contains(c.Name, "mask"):
			t.warnOfMask(c.Name, "the column contains JSON instead of numeric lists; store 0 and 1 instead of true and false")
		}
	}
	return packed, candidates, nil
}

const shapeAdvice = "store arrays that differ only in their first dimension (for example, squeeze arrays of shape (1, n) with [0])"

// hasTensors is shards.Table.HasTensors. Other tables have no such columns.
func (t *table) hasTensors(column string) bool {
	files, ok := t.Table.(interface{ HasTensors(string) bool })
	return ok && files.HasTensors(column)
}

// warnOfLengths warns if a column of labels or a mask is omitted because it does not have one value per token.
func (t *table) warnOfLengths(column string) {
	if column == labels || strings.Contains(column, "mask") {
		t.warnOfMask(column, "the list lengths do not match the number of tokens; store one value per token")
	}
}

// warnOfMask warns that packing leaves out a column that probably says which tokens count for the loss.
func (t *table) warnOfMask(column, why string) {
	t.warnedOf = append(t.warnedOf, column)
	t.opts.Warn(fmt.Sprintf("%s: column %q is omitted from packed batches: %s", t.name, column, why))
}

// reopenWith replaces the table by one that has only these columns.
func (t *table) reopenWith(columns []string) error {
	fewer, err := t.openLists(columns...)
	if err == nil {
		err = t.Table.Close()
		t.Table, t.lengths = fewer, fewer
	}
	return err
}

// hasValuePerToken reports whether a column has as many values as tokens in most of the first rows. Rows that
// omit an optional column are ignored. If the column is packed, any mismatching row fails when it is read.
func (t *table) hasValuePerToken(column string) (bool, error) {
	ctx := t.opts.Context
	shardRows := t.Rows()
	shard := slices.IndexFunc(shardRows, func(n int) bool { return n > 0 }) // the first non-empty shard
	if shard < 0 {
		return true, nil
	}
	if t.Remote() { // compare the stored histograms of lengths, to avoid a download
		histogram := t.storedHistogram(column, shard)
		if histogram != nil && maps.Equal(histogram, t.storedHistogram(t.tokenColumn, shard)) {
			return true, nil
		}
	}
	// Each row votes +1 if its lengths match, and -1 if they differ. The first chunk of rows normally decides.
	chunkRows := max(16, min(shardRows[shard], 1024))
	first := t.firstReadable()
	head := tableToInspect(t.Table)
	for end := min(head.Len(), first+optionalSearchRows); first < end; {
		n := min(end-first, chunkRows)
		tokens, err := head.LengthsIn(ctx, t.tokenColumn, first, first+n)
		if err != nil {
			return false, err
		}
		lengths, err := t.lengthsFrom(column, first, n)
		votes := 0
		for i, length := range lengths {
			if length > 0 || !t.isOptional(column) {
				votes += keep.LengthVote(length, tokens[i])
			}
		}
		if err != nil || votes != 0 {
			return votes >= 0, err
		}
		// The vote is tied, or no row has voted. Accept a column that is not optional, or that is known to be per-token
		// (the token types). Any other column may be absent from this whole chunk, so try the next chunk.
		if !t.isOptional(column) || slices.Contains(keep.TokenTypes, column) {
			return true, nil
		}
		first += len(lengths)
	}
	// No chunk has decided, so reject the column, unless the search covered only a selection of custom data. A selection
	// may miss the column by chance, and all selections must get the same columns.
	searchedOnlySelection := head.Len() < min(t.Len(), optionalSearchRows)
	return searchedOnlySelection, nil
}

// storedHistogram returns the number of rows of each length in a shard's column, or nil if that is not stored.
func (t *table) storedHistogram(column string, shard int) map[int]int {
	histogramOf, _ := t.StoredLengths(t.opts.Context, column)
	if histogramOf == nil {
		return nil
	}
	histogram, _ := histogramOf(shard)
	return histogram
}

// optionalSearchRows is how far hasValuePerToken looks for a document that has an optional column.
const optionalSearchRows = 1 << 16

// lengthsFrom returns the lengths of n rows, starting at first. For a binary column, it returns at most 16,
// because those rows have to be read in full.
func (t *table) lengthsFrom(column string, first, n int) ([]int, error) {
	if isList(t.Columns()[columnIndex(t.Columns(), column)]) {
		return tableToInspect(t.Table).LengthsIn(t.opts.Context, column, first, first+n)
	}
	lengths := make([]int, min(n, 16))
	for row := range lengths {
		b, err := tableToInspect(t.Table).Read(t.opts.Context, batch.Step{Samples: []int{first + row}})
		if _, bad := isBadRow(err); bad && t.isOwn() { // use length 0, as for the tokens of a bad row
			continue
		}
		if err != nil {
			return nil, err
		}
		lengths[row] = len(b.Column(column).Row(0).Data)
		b.Release()
	}
	return lengths, nil
}
