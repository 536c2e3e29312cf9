package groups

import (
	"context"
	"fmt"
	"math"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/rows/runs"
	"github.com/shardfeed/shardfeed/shards"
)

// This file computes and caches the assignment of documents to groups. A group is a packed row, or a bucket of
// rows with similar lengths. Documents are grouped within windows, which are ranges of consecutive documents,
// so that each window can be planned separately and on demand.

// Config describes the documents, and how to group them.
type Config struct {
	Strategy Strategy
	Size     int // the maximum number of tokens in a group
	// Drop omits the documents that are longer than Size. By default, packing splits them.
	Drop bool
	// Split is optional. It is called for each document that is longer than Size and not dropped, and may return an
	// error to forbid splitting it.
	Split func(ctx context.Context, document, tokens int) error

	Name    string // the name of the dataset, for messages
	Version string // a cache key that changes whenever the documents change
	Shards  []int  // the number of documents in each shard
	// Lengths returns the lengths of the documents from first to end-1.
	Lengths func(ctx context.Context, first, end int) ([]int, error)
	// Stored is optional, and avoids reading all lengths at the start. Its result, counts, returns the histogram of a
	// shard: the number of documents of each length. counts is nil if the dataset stores no histograms.
	Stored func() (counts func(shard int) (map[int]int, error), err error)

	// The strategy GivenLengths uses GivenSize instead of Size, and Given instead of Lengths and Stored.
	// Given returns the lengths of all documents.
	GivenSize float64
	Given     func(ctx context.Context) ([]float64, error)

	Options  shards.Options // provides Cache, CacheSize, Progress and PadMultiple
	InMemory bool           // whether to bypass the cache; Version is then unused
}

// Piece is a run of tokens from a document. It starts at Offset, and ends with the document or when its
// group is full.
type Piece struct{ Document, Offset int }

// Plan assigns all documents to groups. It is safe for concurrent use.
type Plan struct {
	Counts
	cfg     Config
	windows []*window
	store   *store
}

// Counts has the number of groups and of tokens in each window. For GivenLengths, Tokens has a
// checksum of the lengths instead, so that a resumed run can detect a change.
type Counts struct {
	Groups, Tokens []int
	TooLong        int `json:",omitempty"` // the documents of all windows that Config.Drop omits
}

// window is a range of documents that are grouped together.
type window struct {
	first, end int   // the window contains the documents first to end-1
	shards     []int // the shards that lie wholly within the window
	starts     []int // the window's first document in each shard that it overlaps, wholly or not
	firstGroup int   // the number of its first group in the plan
	planning   sync.Mutex
}

// Open loads a plan from the cache, or makes it. The caller closes it.
func Open(ctx context.Context, cfg Config) (_ *Plan, err error) {
	p := &Plan{cfg: cfg, windows: cfg.windows()}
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

// Lengths returns the length of each document, and the capacity of a group. It reads the lengths again.
func (p *Plan) Lengths(ctx context.Context) (lengths []float64, size float64, err error) {
	if p.cfg.Strategy == GivenLengths {
		lengths, err = p.cfg.Given(ctx)
		return lengths, p.cfg.GivenSize, err
	}
	tokens, err := p.cfg.Lengths(ctx, 0, p.windows[len(p.windows)-1].end)
	lengths = make([]float64, len(tokens))
	for i, n := range tokens {
		lengths[i] = float64(n)
	}
	return lengths, float64(p.cfg.Size), err
}

// ensureCounts sets p.Counts. One process of a machine counts, and the others wait for it.
func (p *Plan) ensureCounts(ctx context.Context) error {
	if p.cfg.InMemory {
		return p.count(ctx)
	}
	triedCounting := false
	countAndSave := func(error) error { // the argument, which says why loading failed, is unused
		triedCounting = true
		if err := p.count(ctx); err != nil {
			return err
		}
		p.store.saveCounts(p.Counts)
		return nil
	}
	lock := p.store.lock(func(why string) { p.report(shards.Progress{Waiting: why}) })
	load := func() error { return p.store.loadCounts(&p.Counts) }
	err := cachedir.Ensure(ctx, lock, load, countAndSave) // if load fails, this calls countAndSave under the lock
	cacheFailed := err != nil && !triedCounting
	if cacheFailed && ctx.Err() == nil { // count without the lock, since the cache may be read-only
		return countAndSave(err)
	}
	return err
}

// report passes progress to the user's callback, if there is one.
func (p *Plan) report(progress shards.Progress) {
	if show := p.cfg.Options.Progress; show != nil {
		progress.Source = "the lengths of " + p.cfg.Name
		show(progress)
	}
}

// windows divides the documents into windows, by default one per shard. Huge shards are split, because
// planning them would take too much memory. Small shards are joined, because each window ends with a partly
// empty row. A joined window has at most 1/512 of the documents, so that there are enough windows to
// distribute among machines.
func (c Config) windows() (all []*window) {
	documents := 0
	for _, shardSize := range c.Shards {
		documents += shardSize
	}
	maxDocuments := 1 << 21 // larger shards are split
	// 4*c.Size non-empty documents fill at least four rows, even if each has only one token.
	maxJoined := min(4*c.Size, documents/512, maxDocuments)  // shards are joined up to this size
	if c.Strategy == Buckets || c.Strategy == GivenLengths { // buckets sort all documents in a single window
		maxJoined, maxDocuments = math.MaxInt32, math.MaxInt32
	}
	shardStart := 0
	for shard, shardSize := range c.Shards {
		shardEnd := shardStart + shardSize
		// Add the shard in ranges of documents from first to end-1. Only a huge shard has several.
		for first := shardStart; first < shardEnd; {
			end := first + min(maxDocuments, shardEnd-first)
			fitsLastWindow := len(all) > 0 && end-all[len(all)-1].first <= maxJoined
			if !fitsLastWindow {
				all = append(all, &window{first: first})
			}
			w := all[len(all)-1]
			w.starts = append(w.starts, first)
			if isWholeShard := end-first == shardSize; isWholeShard {
				w.shards = append(w.shards, shard)
			}
			w.end = end
			first = end
		}
		shardStart = shardEnd
	}
	return all
}

// count computes the Counts. It also plans each window that has no stored lengths.
func (p *Plan) count(ctx context.Context) (err error) {
	var stored func(shard int) (map[int]int, error)
	if p.cfg.Stored != nil {
		if stored, err = p.cfg.Stored(); err != nil {
			return err
		}
	}
	p.Counts = Counts{Groups: make([]int, len(p.windows)), Tokens: make([]int, len(p.windows))}
	var done, documents, tooLong atomic.Int64
	err = parallel.For(ctx, len(p.windows), min(8, 2*cores.Of(ctx)), func(ctx context.Context, i int) (err error) {
		w := p.windows[i]
		dropped := 0
		// A histogram describes a whole shard, so it is of no use if the window has only part of one. w.starts has an
		// entry for every shard in the window, and w.shards only for the whole ones.
		hasOnlyWholeShards := len(w.shards) == len(w.starts)
		if stored != nil && hasOnlyWholeShards {
			p.Groups[i], p.Tokens[i], dropped, err = p.countStored(w, stored)
		} else {
			var g grouping
			g, p.Tokens[i], err = p.planWindow(ctx, i)
			p.Groups[i] = len(g.ends)
			dropped = g.tooLong
		}
		tooLong.Add(int64(dropped))
		windowsDone := done.Add(1)
		documentsDone := documents.Add(int64(w.end - w.first))
		p.report(shards.Progress{Done: int(windowsDone), Parts: len(p.windows), Rows: int(documentsDone)})
		return err
	})
	p.TooLong = int(tooLong.Load())
	return err
}

// countStored computes the counts of a window from the length histograms of its shards, without reading documents.
func (p *Plan) countStored(w *window, stored func(shard int) (map[int]int, error)) (groups, tokens, tooLong int, err error) {
	histogram := map[int]int{}
	for _, shard := range w.shards {
		shardHistogram, err := stored(shard)
		if err != nil {
			return 0, 0, 0, err
		}
		for length, count := range shardHistogram {
			if p.cfg.Drop && length > p.cfg.Size {
				tooLong += count
			} else {
				histogram[length] += count
			}
		}
	}
	groups, tokens = p.cfg.Strategy.count(histogram, p.cfg.Size)
	return groups, tokens, tooLong, nil
}

// planWindow groups the documents of a window, and stores the result.
func (p *Plan) planWindow(ctx context.Context, i int) (g grouping, tokens int, err error) {
	w := p.windows[i]
	if g, tokens, err = p.cfg.group(ctx, w); err != nil {
		return g, 0, err
	}
	// If the groups were counted earlier, as from histograms, the actual lengths must give the same counts.
	alreadyCounted := p.Groups[i] > 0
	matchesCounts := len(g.ends) == p.Groups[i] && tokens == p.Tokens[i]
	if alreadyCounted && !matchesCounts {
		return g, 0, fmt.Errorf("pipeline: %s: the token counts of rows %d to %d do not match the stored lengths in the dataset's metadata; "+
			"rewrite the dataset or rebuild its index", p.cfg.Name, w.first, w.end-1)
	}
	p.store.save(i, g)
	return g, tokens, nil
}

// group returns the groups of a window, and its value in Counts.Tokens.
func (c Config) group(ctx context.Context, w *window) (g grouping, tokens int, err error) {
	if c.Strategy == GivenLengths {
		return c.groupGiven(ctx)
	}
	lengths, err := c.Lengths(ctx, w.first, w.end)
	if err != nil {
		return g, 0, err
	}
	tooLong, err := c.dropTooLong(ctx, lengths, w.first) // sets the lengths of dropped documents to 0
	if err != nil {
		return g, 0, err
	}
	padded, err := c.paddedLengths(lengths, w.first)
	if err != nil {
		return g, 0, err
	}
	if g, err = c.Strategy.group(padded, c.Size, w.first); err != nil {
		return g, 0, fmt.Errorf("pipeline: %s: %w", c.Name, err)
	}
	g.tooLong = tooLong
	for _, n := range lengths {
		tokens += n
	}
	return g, tokens, nil
}

// dropTooLong applies Config.Drop and Config.Split. It sets the length of each dropped document to 0, and
// returns how many it dropped. first is the number of the document that lengths[0] describes.
func (c Config) dropTooLong(ctx context.Context, lengths []int, first int) (dropped int, err error) {
	for i, n := range lengths {
		switch {
		case n <= c.Size:
		case c.Drop:
			lengths[i] = 0
			dropped++
		case c.Split != nil:
			if err := c.Split(ctx, first+i, n); err != nil {
				return 0, err
			}
		}
	}
	return dropped, nil
}

// Units converts the sizes of a dataset's units from documents to groups. A unit is a range of shards that can
// only be fetched together (see shards.Table.Units). Units that share a window are merged.
func (p *Plan) Units(units []int) []int {
	documents := make([]int, len(p.windows))
	for i, w := range p.windows {
		documents[i] = w.end - w.first
	}
	return runs.Join(p.Groups, documents, units)
}

// windowOf returns the index of the window that contains a group.
func (p *Plan) windowOf(group int) int {
	return sort.Search(len(p.windows), func(i int) bool { return p.windows[i].firstGroup > group }) - 1
}

// Window returns the range of documents that a group was made from: those from first to end-1. It
// reads nothing.
func (p *Plan) Window(group int) (first, end int) {
	w := p.windows[p.windowOf(group)]
	return w.first, w.end
}

// WindowShards returns one document from each shard of a group's window. It reads nothing, so it tells
// which shards to fetch before the window is planned.
func (p *Plan) WindowShards(group int) []int { return p.windows[p.windowOf(group)].starts }

// Planned returns the pieces of a group, or none if its window isn't planned yet. It reads no document.
func (p *Plan) Planned(group int) []Piece {
	i := p.windowOf(group)
	w := p.windows[i]
	return w.absolute(p.store.load(i, group-w.firstGroup))
}

// Group returns the pieces of a group. It plans the window first if necessary.
func (p *Plan) Group(ctx context.Context, group int) ([]Piece, error) {
	if pieces := p.Planned(group); len(pieces) > 0 {
		return pieces, nil
	}
	i := p.windowOf(group)
	w := p.windows[i]
	w.planning.Lock()
	defer w.planning.Unlock()
	if pieces := p.Planned(group); len(pieces) > 0 { // another goroutine has planned it
		return pieces, nil
	}
	g, _, err := p.planWindow(ctx, i)
	if err != nil {
		return nil, err
	}
	return w.absolute(g.piecesOf(group - w.firstGroup)), nil
}

// absolute converts pieces from document numbers within the window to global ones.
func (w *window) absolute(pieces []piece) []Piece {
	all := make([]Piece, len(pieces))
	for k, x := range pieces {
		all[k] = Piece{w.first + int(x.document), int(x.offset)}
	}
	return all
}

// Close closes the files of the plan.
func (p *Plan) Close() { p.store.close() }
