package view

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/once"
	"github.com/shardfeed/shardfeed/internal/rows/match"
)

// Reader builds the batches of a Set, by reading the rows from the tables behind it. It is safe for concurrent
// use.
type Reader struct {
	schema
	packer *packer // builds the batches if the rows are packed

	// rows defines the sample numbers in batches, and is normally schema.set. They differ if the rows are grouped into
	// buckets of similar length: a step then lists buckets, but its batch lists the rows in those buckets.
	rows *Set

	alloc      *SwitchableAllocator
	workDir    string    // the working directory when the files were opened
	hasSources bool      // whether the set contains a mixture or concatenation
	warned     once.Keys // the warnings that are issued only once for all sources
}

// NewReader returns a Reader for s, after checking that its tables have compatible columns. The columns of streams are
// not known yet, so if s has any, that check is left to InferColumns, which the caller must call next.
func NewReader(s *Set, alloc *SwitchableAllocator) (*Reader, error) {
	if err := s.discoverCustomColumns(); err != nil {
		return nil, err
	}
	r := &Reader{schema: schema{set: s, tables: s.tables()}, rows: s, alloc: alloc}
	r.packer = &packer{schema: &r.schema, alloc: alloc, warned: &r.warned}
	r.workDir, _ = os.Getwd()       // if this fails, no relative path can have been opened, so r.workDir is not needed
	s.assignSourceIndices(noSource) // labels each node with its source
	r.hasSources = len(s.findNodes(isJoin)) > 0
	r.initTables()
	firstTable := r.tables[0]
	r.encodesValues = firstTable.opts.Whole
	if s.isBucketed {
		r.rows = s.bucketedRows()
		r.BucketColumn = firstTable.tokenColumn
	}
	if err := r.checkPadMultiple(); err != nil {
		return r, err
	}
	if s.hasStreams {
		return r, nil
	}
	return r, r.initColumns(firstTable.opts.Context)
}

// initTables numbers r's tables and makes them share one record of issued warnings, so that each warning appears only
// once.
func (r *Reader) initTables() {
	fileTables := 0
	for i, t := range r.tables {
		t.index = i
		t.warned = &r.warned
		if t.isCustom() { // a user's implementation of pipeline.Data has no files
			t.fileTableIndex = -1
		} else {
			t.fileTableIndex = fileTables
			fileTables++
		}
	}
}

// bucketedRows returns a dataset of the individual rows that s groups into length buckets, concatenated across all
// sources.
func (s *Set) bucketedRows() *Set {
	var sources []*Set
	for _, buckets := range s.findNodes(isGrouping) { // a set with a plan groups the rows of its child into buckets
		sources = append(sources, buckets.child)
	}
	rows, _ := join(sources) // cannot fail, because all sources have plain rows
	return rows
}

// initColumns computes the batch schema and stores it in r.Columns. The columns of any streaming sources must already
// be known.
func (r *Reader) initColumns(ctx context.Context) error {
	switch firstTable := r.tables[0]; {
	case firstTable.passthrough != nil || len(r.tablesWithSchema()) == 0:
		// The batches come unchanged from the data of pipeline.New, or no table has typed columns because all are
		// streams of opaque bytes. Either way, only user code knows the columns.
		return nil
	case firstTable.readMode == Direct:
		r.Columns = firstTable.Columns() // the only table builds the batches itself
		return nil
	case r.set.packing != nil:
		return r.packer.initPackedColumns(ctx)
	}
	if err := r.initUnpackedColumns(); err != nil || !r.addsMask {
		return err
	}
	return r.set.checkBucketsAreUnpadded(r.attentionMaskSource())
}

// Rows returns the number of distinct samples that batches can contain. They are numbered from 0 to Rows()-1.
func (r *Reader) Rows() int { return r.rows.numSamples }

// MayRepeatSamples reports whether a sample may appear more than once in an epoch, as with weighted datasets, mixtures
// and streams.
func (r *Reader) MayRepeatSamples() bool { return r.set.weightedOrder != nil || r.set.hasStreams }

// Resolve replaces the buckets of a step with their rows, and records the bucket boundaries in Step.Groups. It returns
// a step that already lists rows unchanged.
func (r *Reader) Resolve(ctx context.Context, step batch.Step) (batch.Step, error) {
	if listsRows := !r.set.isBucketed || step.Groups != nil; listsRows {
		return step, nil
	}
	if err := r.set.checkRange(step.Samples); err != nil {
		return step, err
	}
	return r.expandBuckets(ctx, step)
}

// Read returns the batch of a step. If the set has buckets, the step must come from Resolve.
func (r *Reader) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	// A Direct table builds the final batch itself. If the set is that table, the samples are its row numbers.
	if t := r.set.table; t != nil && t.readMode == Direct {
		return t.read(ctx, step)
	}
	if err := r.rows.checkRange(step.Samples); err != nil {
		return nil, err
	}
	if r.set.packing != nil {
		return r.packer.readPacked(ctx, step)
	}
	g := r.newRowGatherer(len(step.Samples)) // g reads one batch from each table that has requested rows
	for _, sample := range step.Samples {
		row := sample // without packing, each sample is one row
		g.add(r.rows, row, sample)
	}
	defer g.release()
	if err := g.read(ctx, step); err != nil {
		return nil, err
	}
	if r.tables[0].readMode == Direct { // the set selects rows of a Direct table, so the batch only needs renumbering
		return takeSingleBatch(g, step)
	}
	if r.set.isBucketed {
		r.warnIfLengthsChanged(g)
	}
	return r.merge(step, g)
}

// takeSingleBatch returns the batch that g read from its only table, transferring ownership to the caller to avoid a
// copy. It relabels the batch's rows with the sample indices in step.
func takeSingleBatch(g *rowGatherer, step batch.Step) (*batch.Batch, error) {
	b, requestedRows := g.batches[0], g.rows[0]
	if !slices.Equal(b.Samples, requestedRows) { // the user's Data.Read has dropped or reordered rows
		var err error
		if step, err = matchStepToBatch(b, requestedRows, step); err != nil {
			return nil, err
		}
	}
	b.Step = step
	g.batches = nil // the caller now owns b, so g must not release it
	return b, nil
}

// matchStepToBatch returns a copy of step whose samples correspond to the rows of b, which the user's Read method may
// have dropped or reordered. requestedRows[k] is the row that was requested for step.Samples[k].
func matchStepToBatch(b *batch.Batch, requestedRows []int, step batch.Step) (batch.Step, error) {
	if samples := rowsToSamples(b.Samples, requestedRows, step.Samples); samples != nil {
		step.Samples = samples
		step.Padded = b.Padded
		return step, nil
	}
	// b has row numbers that were not requested, so its numbering says nothing. If it has the right number of rows,
	// assume that they are the requested ones, in order.
	if len(b.Samples) == len(step.Samples) {
		return step, nil
	}
	return step, fmt.Errorf("pipeline: Data.Read returned a sample that was not requested: "+
		"got samples %v, but requested %v", b.Samples, requestedRows)
}

// rowsToSamples maps returnedRows to sample indices, given that requestedRows[k] corresponds to samples[k]. It returns
// nil if any returned row was not requested.
func rowsToSamples(returnedRows, requestedRows, samples []int) []int {
	renumbered := match.Rows(returnedRows, requestedRows) // the index of each returned row in requestedRows, or -1
	for i, k := range renumbered {
		if k < 0 {
			return nil
		}
		renumbered[i] = samples[k]
	}
	return renumbered
}
