package view

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/once"
	"github.com/shardfeed/shardfeed/internal/rows/match"
	"github.com/shardfeed/shardfeed/pipeline/internal/keep"
	"github.com/shardfeed/shardfeed/shards"
)

// Reader builds the batches of a Set, by reading the rows from the tables behind it. It is safe for concurrent
// use.
type Reader struct {
	Columns []shards.Column // the columns of the batches

	// Tokens is the column that buckets are sorted by, or "" without buckets. If the user supplies the lengths
	// instead of a column, it is the marker givenLengths.
	Tokens string

	set        *Set // defines the sample numbers in planned steps, which may refer to buckets
	rows       *Set // defines the sample numbers in batches; the same as set unless there are buckets
	tables     []*table
	alloc      batch.Allocator
	dir        string   // the working directory when the files were opened
	hasSources bool     // whether the set contains a mixture or concatenation
	whole      bool     // shards.Options.Whole
	pads       [][]byte // for each column, the value that pads it, or nil
	addsMask   bool     // whether the last column is an attention mask that no table has

	kept           []string        // the columns from Packing.Keep, which come last in Columns
	keepsPositions bool            // whether Packing.Keep names the positions
	keptFields     *keep.Fields    // the types and shapes of the kept columns across all sources
	widens         map[string]bool // the kept columns whose integers become int64

	warned once.Keys // the warnings of packing, which come once for all sources
}

// NewReader checks that the tables of a set fit together. If there are streams, call Describe next.
func NewReader(s *Set, alloc batch.Allocator) (*Reader, error) {
	if err := s.discoverOwnColumns(); err != nil {
		return nil, err
	}
	r := &Reader{set: s, rows: s, tables: s.tables(), alloc: alloc}
	r.dir, _ = os.Getwd() // without one, no relative name could be opened
	const outsideJoin = -1
	r.hasSources = s.markSources(outsideJoin) // tells each set which source it belongs to
	fileTables := 0
	for i, t := range r.tables {
		t.number = i
		t.fileTableIndex = -1
		if !t.isOwn() { // custom data from OpenOwn has no files
			t.fileTableIndex = fileTables
			fileTables++
		}
		t.warned = &r.warned
	}
	firstTable := r.tables[0]
	r.whole = firstTable.opts.Whole
	if s.buckets {
		// Batches contain rows rather than buckets, so number the rows of all bucketed sources end to end.
		var children []*Set
		for _, buckets := range s.collect(hasPlan) {
			children = append(children, buckets.child)
		}
		r.rows, _ = join(children) // it can't fail: all children have plain rows
		r.Tokens = firstTable.tokenColumn
	}
	if err := r.checkPadMultiple(); err != nil {
		return r, err
	}
	if s.streams {
		return r, nil
	}
	return r, r.describe(firstTable.opts.Context)
}

// describe sets the columns of the batches.
func (r *Reader) describe(ctx context.Context) error {
	switch firstTable := r.tables[0]; {
	case firstTable.own != nil || len(r.typedTables()) == 0:
		// The data comes from pipeline.New, whose batches pass through unchanged, or from streams of opaque bytes.
		// Either way, only user code knows the columns.
		return nil
	case firstTable.use == Direct:
		r.Columns = firstTable.Columns() // the only table builds the batches itself
		return nil
	case r.set.packing != nil:
		return r.describePacked(ctx)
	}
	return r.describeRows()
}

// Rows returns the range of the sample numbers in batches: they are from 0 to Rows()-1.
func (r *Reader) Rows() int { return r.rows.n }

// Draws reports whether an epoch may read a sample many times.
func (r *Reader) Draws() bool { return r.set.draw != nil || r.set.streams }

// File returns the name of the file that has a row of a batch.
func (r *Reader) File(sample int) string {
	if sample < 0 || sample >= r.rows.n {
		return ""
	}
	leaf, row := r.rows.find(sample)
	// Packed rows (no table) and the data of pipeline.New (own) have no single file, so use the name of the dataset.
	if leaf.table == nil || leaf.table.own != nil {
		return leaf.name
	}
	return leaf.table.File(row)
}

// ValueFile is shards.Table.ValueFile for a row of a batch.
func (r *Reader) ValueFile(column string, sample int) string {
	if sample < 0 || sample >= r.rows.n {
		return ""
	}
	leaf, row := r.rows.find(sample)
	if leaf.table == nil || leaf.table.own != nil || leaf.streams {
		return ""
	}
	return leaf.table.ValueFile(column, row)
}

// check fails if a sample is out of range.
func (s *Set) check(samples []int) error {
	for _, sample := range samples {
		if sample < 0 || sample >= s.n {
			return &batch.SampleError{Sample: sample, Err: fmt.Errorf("index is out of range: the dataset has %d %s",
				s.n, s.sampleKind())}
		}
	}
	return nil
}

// Resolve returns a step with rows in place of buckets. A step with Groups has rows already.
func (r *Reader) Resolve(ctx context.Context, step batch.Step) (batch.Step, error) {
	if !r.set.buckets || step.Groups != nil {
		return step, nil
	}
	if err := r.set.check(step.Samples); err != nil {
		return step, err
	}
	return r.expandBuckets(ctx, step)
}

// Sources returns, for each sample, the index of its source in the outermost mixture or concatenation. It
// returns nil if the set has neither.
func (r *Reader) Sources(ctx context.Context, samples []int) ([]int, error) {
	if !r.hasSources {
		return nil, nil
	}
	if err := r.rows.check(samples); err != nil {
		return nil, err
	}
	sources := make([]int, len(samples))
	for k, sample := range samples {
		leaf, i := r.rows.find(sample)
		// If the sources were joined before packing, the packed set belongs to none of them, and its source is -1.
		// Attribute the row to the source of its first document.
		if leaf.plan != nil && leaf.source < 0 {
			pieces, err := leaf.plan.Group(ctx, i)
			if err != nil {
				return nil, err
			}
			leaf, _ = leaf.child.find(pieces[0].Document)
		}
		sources[k] = leaf.source
	}
	return sources, nil
}

// Read returns the batch of a step. If the set has buckets, the step must come from Resolve.
func (r *Reader) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	if t := r.set.table; t != nil && t.use == Direct {
		return t.read(ctx, step)
	}
	if err := r.rows.check(step.Samples); err != nil {
		return nil, err
	}
	if r.set.packing != nil {
		return r.readPacked(ctx, step)
	}
	g := r.newGather(len(step.Samples))
	for _, sample := range step.Samples {
		g.add(r.rows, sample, sample)
	}
	defer g.release()
	if err := g.read(ctx, step); err != nil {
		return nil, err
	}
	if r.tables[0].use == Direct { // a selection from a single table, which has built the final batch
		return takeOnlyBatch(g, step)
	}
	if r.set.buckets {
		r.warnOfChangedLengths(g)
	}
	return r.merge(step, g)
}

// takeOnlyBatch returns the batch for a selection from a single table, without copying it. It takes the table's
// batch from g, and replaces its row numbers with the sample numbers of step.
func takeOnlyBatch(g *gather, step batch.Step) (*batch.Batch, error) {
	b := g.batches[0]
	if !slices.Equal(b.Samples, g.rows[0]) { // the program's Read has dropped or moved rows
		samples := renumber(b.Samples, g.rows[0], step.Samples)
		switch {
		case samples != nil: // every returned row was requested
			step.Samples = samples
			step.Padded = b.Padded
		case len(b.Samples) == len(step.Samples):
			// The returned numbers are unknown, but their count is right, so assume that the rows are in order.
		default:
			return nil, fmt.Errorf("pipeline: Data.Read returned samples %v, but %v were requested; "+
				"it must return only requested samples", b.Samples, g.rows[0])
		}
	}
	b.Step = step
	g.batches = nil // the caller now owns b, so g must not release it
	return b, nil
}

// renumber translates the row numbers that Data.Read returned into sample numbers. requested[k] is the row
// that was requested for samples[k]. The result is nil if a returned row was not requested.
func renumber(returned, requested, samples []int) []int {
	renumbered := match.Rows(returned, requested) // the index of each returned row in requested, or -1
	for i, k := range renumbered {
		if k < 0 {
			return nil
		}
		renumbered[i] = samples[k]
	}
	return renumbered
}
