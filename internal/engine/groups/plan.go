package groups

import (
	"context"
	"fmt"
	"sort"

	"github.com/shardfeed/shardfeed/internal/rows/runs"
)

// This file computes and caches the assignment of documents to groups. A group is a packed row, or a bucket of
// rows with similar lengths. Documents are grouped within windows, which are ranges of consecutive documents,
// so that each window can be planned separately and on demand.

// Piece is a run of tokens from a document. It starts at Offset, and ends with the document or when its
// group is full.
type Piece struct{ Document, Offset int }

// Plan assigns all documents to groups. It is safe for concurrent use.
type Plan struct {
	Counts  // Groups[i] and Tokens[i] are the totals of window i
	cfg     Config
	windows []*window
	store   *store
}

// Open returns the plan that assigns documents to packed rows or batches, loading it from the cache if possible. The
// caller must close the plan.
func Open(ctx context.Context, cfg Config) (_ *Plan, err error) {
	p := &Plan{cfg: cfg, windows: cfg.splitIntoWindows()}
	if p.store, err = openStore(cfg, len(p.windows)); err != nil {
		return nil, err
	}
	if err := p.ensureCounts(ctx); err != nil {
		p.Close()
		return nil, err
	}
	for i := 1; i < len(p.windows); i++ {
		p.windows[i].firstGroup = p.windows[i-1].firstGroup + p.Groups[i-1]
	}
	return p, nil
}

// Group returns the document pieces that make up the packed row or batch with the given index. On a cache miss, it
// packs the surrounding range of documents first.
func (p *Plan) Group(ctx context.Context, group int) ([]Piece, error) {
	if pieces := p.CachedGroup(group); len(pieces) > 0 {
		return pieces, nil
	}
	i := p.windowOf(group)
	w := p.windows[i]
	w.planning.Lock()
	defer w.planning.Unlock()
	if pieces := p.CachedGroup(group); len(pieces) > 0 { // another goroutine has planned it
		return pieces, nil
	}
	g, _, err := p.planWindow(ctx, i)
	if err != nil {
		return nil, err
	}
	return w.toDatasetPieces(g.piecesOf(group - w.firstGroup)), nil
}

// CachedGroup returns the document pieces that make up the packed row or batch with the given index. Unlike Group, it
// never reads documents; the result is empty on a cache miss.
func (p *Plan) CachedGroup(group int) []Piece {
	i := p.windowOf(group)
	w := p.windows[i]
	return w.toDatasetPieces(p.store.load(i, group-w.firstGroup))
}

// windowOf returns the index of the document range (window) from which the given packed row or batch is built.
func (p *Plan) windowOf(group int) int {
	return sort.Search(len(p.windows), func(i int) bool { return p.windows[i].firstGroup > group }) - 1
}

// planWindow arranges the documents in window i (a range of the dataset) into packed rows or batches, and caches the
// result. It returns an error if the totals differ from those recorded earlier in p.Counts.
func (p *Plan) planWindow(ctx context.Context, i int) (g grouping, tokens int, err error) {
	w := p.windows[i]
	if g, tokens, err = p.cfg.groupDocuments(ctx, w); err != nil {
		return g, 0, err
	}
	// The window may have been counted earlier, for example from the length histograms in the dataset's metadata.
	// The actual lengths must then give the same counts.
	alreadyCounted := p.Groups[i] > 0
	numGroups := len(g.ends)
	matchesCounts := numGroups == p.Groups[i] && tokens == p.Tokens[i]
	if alreadyCounted && !matchesCounts {
		return g, 0, fmt.Errorf("pipeline: %s: the token counts of rows %d to %d do not match the lengths that were recorded earlier; "+
			"rewrite the dataset, or rebuild its index if the lengths came from shardfeed index --lengths", p.cfg.Name, w.first, w.end-1)
	}
	p.store.save(i, g)
	return g, tokens, nil
}

// Lengths rereads and returns the length of each document, including the padding that a bucket adds. size is the
// capacity of one packed row or batch.
func (p *Plan) Lengths(ctx context.Context) (lengths []float64, size float64, err error) {
	if p.cfg.Strategy == GivenLengths { // the caller supplies the lengths, which may be fractional
		lengths, err = p.cfg.Given(ctx)
		return lengths, p.cfg.GivenSize, err
	}
	numDocuments := p.windows[len(p.windows)-1].end
	tokens, err := p.cfg.Lengths(ctx, 0, numDocuments)
	if err != nil {
		return nil, 0, err
	}
	if tokens, err = p.cfg.paddedLengths(tokens, 0); err != nil {
		return nil, 0, err
	}
	lengths = make([]float64, len(tokens))
	for i, n := range tokens {
		lengths[i] = float64(n)
	}
	return lengths, float64(p.cfg.Size), nil
}

// Units converts the sizes of a dataset's download units from documents to packed rows or batches. A download unit is
// a range of shards that must be fetched together (see shards.Table.Units). Units whose documents are packed together
// are merged.
func (p *Plan) Units(units []int) []int {
	documents := make([]int, len(p.windows))
	for i, w := range p.windows {
		documents[i] = w.documents()
	}
	return runs.Join(p.Groups, documents, units)
}

// Window returns the document range [first, end) from which the given packed row or batch is built. It performs no
// I/O.
func (p *Plan) Window(group int) (first, end int) {
	w := p.windows[p.windowOf(group)]
	return w.first, w.end
}

// WindowShards identifies the shards that may be needed to build the given packed row or batch, by returning one
// document index from each. It performs no I/O, so it can be used for prefetching.
func (p *Plan) WindowShards(group int) []int { return p.windows[p.windowOf(group)].shardStarts }

// Close closes the plan's cache files.
func (p *Plan) Close() { p.store.close() }
