package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/internal/timing"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// pieces are the parts of a data set that are decoded while the table is read. What is
// needed first is decoded first. If the cache has no room for all, those that are needed
// last make room.
type pieces struct {
	set    *dataset
	types  []format.Column
	opts   mapped.Options
	budget int64 // bytes on disk
	spare  int64 // bytes to leave free on the disk, which others fill, too
	all    []piece
	parts  *mapped.Parts // the rows and tables of all
	future *future       // nil if nobody has called Follow
	once   bool          // whether the order of Follow ends, and with it the need for a piece

	loaded atomic.Bool                  // whether all pieces are loaded, and stay
	whole  atomic.Pointer[mapped.Table] // has all pieces then, or is nil: it is faster
	ctx    context.Context
	cancel context.CancelFunc
	work   sync.WaitGroup
	cores  chan struct{} // has an element for each piece that is being decoded

	mu    sync.Mutex
	moved *sync.Cond // signals that a piece was loaded or released
	disk  int64      // bytes on disk
	loads int        // that haven't ended
	clock int        // counts the calls of acquire
	ahead bool       // whether fetchAhead runs
}

// piece is a part of the table.
type piece struct {
	*mapped.Part
	bytes   int64 // on disk; an estimate before it is decoded
	onDisk  bool
	own     bool // whether it wasn't on disk before it was loaded
	failed  bool // whether the last attempt to load it did
	users   int  // calls of Read that need it
	used    int  // the clock when it was needed last
	loading *loading
}

// loading is the work on a piece that isn't loaded yet.
type loading struct {
	done chan struct{}
	err  error
}

func newPieces(ctx context.Context, set *dataset, types []format.Column, opts mapped.Options) *pieces {
	p := &pieces{set: set, types: types, opts: opts, cores: make(chan struct{}, Workers(set.path, len(set.about.Parts), set.bytes()))}
	p.ctx, p.cancel = context.WithCancel(ctx)
	p.moved = sync.NewCond(&p.mu)
	rows := make([]int, len(set.about.Parts))
	for i, part := range set.about.Parts {
		for _, n := range part.Rows {
			rows[i] += n
		}
	}
	p.parts = mapped.NewParts(rows)
	for i, part := range set.about.Parts {
		x := piece{Part: &p.parts.All[i], bytes: part.Bytes}
		if size := cachedir.PartSize(set.partDir(i)); size > 0 {
			x.onDisk, x.bytes = true, size
			p.disk += size
		}
		p.all = append(p.all, x)
	}
	return p
}

// follow is called while no rows are read.
func (p *pieces) follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error {
	total, steps, at := int64(0), 0, map[int]bool{}
	for step := range epoch(0, 0) {
		for _, i := range p.of(step.Samples) {
			if !at[i] {
				at[i] = true
				total += p.all[i].bytes
			}
		}
		if steps++; steps == atOnce {
			break
		}
	}
	if total > p.budget {
		return fmt.Errorf("shards: %s takes about %s when it is decoded, the cache has room for %s, and %d steps need %s of it: use a larger cache (SHARDFEED_CACHE_SIZE, or SHARDFEED_CACHE on another disk), or the order interleaved, which reads up to 128 shards at a time (of %d)",
			p.set.path, gigabytes(p.set.bytes()), gigabytes(max(0, p.budget)), steps, gigabytes(total), len(p.set.rows()))
	}
	once := true
	for range epoch(1, 0) {
		once = false
		break
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.future != nil {
		p.future.close()
	}
	p.future, p.once = newFuture(epoch, len(p.all), p.of), once
	p.moved.Broadcast()
	return nil
}

func gigabytes(n int64) string { return fmt.Sprintf("%.3g GB", math.Ceil(float64(n)/1e6)/1e3) }

// close ends all work and closes the pieces.
func (p *pieces) close() (err error) {
	p.cancel()
	p.mu.Lock()
	p.moved.Broadcast()
	p.mu.Unlock()
	p.work.Wait()
	if p.future != nil {
		p.future.close()
	}
	if t := p.whole.Load(); t != nil {
		err = t.Close()
	}
	for i := range p.all {
		if x := &p.all[i]; p.once && x.own && x.onDisk {
			p.remove(i)
		} else if x.Table != nil {
			err = errors.Join(err, x.Table.Close())
		}
	}
	return err
}

// nulls returns the number of nulls in each column, or nil if a piece isn't loaded.
func (p *pieces) nulls(columns int) []int {
	p.mu.Lock()
	defer p.mu.Unlock()
	nulls := make([]int, columns)
	for _, x := range p.all {
		if x.Table == nil {
			return nil
		}
		for i, n := range x.Table.Nulls() {
			nulls[i] += n
		}
	}
	return nulls
}

// of returns the pieces that have the rows.
func (p *pieces) of(rows []int) (needed []int) {
	seen := make(map[int]bool, 16)
	last := mapped.Part{}
	for _, row := range rows {
		if last.First <= row && row < last.End || uint(row) >= uint(p.all[len(p.all)-1].End) {
			continue // Read returns an error for rows that aren't there
		}
		i := p.parts.At(row)
		if last = (mapped.Part{First: p.all[i].First, End: p.all[i].End}); !seen[i] {
			seen[i] = true
			needed = append(needed, i)
		}
	}
	return needed
}

// each calls f for all pieces, one after the other.
func (p *pieces) each(f func(*mapped.Table) error) error {
	for i := range p.all {
		release, err := p.hold(p.ctx, []int{i})
		if err != nil {
			return err
		}
		err = f(p.all[i].Table)
		release()
		if err != nil {
			return err
		}
	}
	return nil
}

// acquire loads the pieces that a step needs. They stay until release is called.
func (p *pieces) acquire(ctx context.Context, step batch.Step) (release func(), err error) {
	if p.loaded.Load() {
		return func() {}, nil
	}
	defer timing.Add(p.ctx, timing.Blocked, time.Now())
	if p.future != nil {
		p.future.reach(step)
	}
	return p.hold(ctx, p.of(step.Samples))
}

// hold loads some pieces. They stay until release is called. If the disk is full, it removes those
// that are needed last, and waits for other processes to do the same.
func (p *pieces) hold(ctx context.Context, needed []int) (release func(), err error) {
	const pause, patience = 100 * time.Millisecond, 10 * time.Second
	for start := time.Now(); ; {
		release, err = p.tryHold(ctx, needed)
		if !errors.Is(err, syscall.ENOSPC) || time.Since(start) > patience {
			return release, err
		}
		p.giveBack()
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

func (p *pieces) tryHold(ctx context.Context, needed []int) (release func(), err error) {
	loads := p.want(needed)
	release = func() {
		defer timing.Add(p.ctx, timing.Blocked, time.Now()) // eviction holds the lock
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, i := range needed {
			p.all[i].users--
			if x := &p.all[i]; p.once && x.own && x.users == 0 && x.Table != nil && p.future.done(i) {
				p.remove(i)
			}
		}
		p.shrink(p.budget, p.future.soon()) // Read may have needed more
		p.moved.Broadcast()
	}
	for _, l := range loads {
		select {
		case <-l.done:
			err = l.err
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		if err != nil {
			release()
			return nil, err
		}
	}
	return release, nil
}

// want adds a user to some pieces, and returns the loads to wait for.
func (p *pieces) want(needed []int) (loads []*loading) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clock++
	for _, i := range needed {
		p.all[i].users++
		p.all[i].used = p.clock
	}
	for _, i := range needed {
		if !p.ready(i) {
			p.makeRoom(i, -1) // if all others are needed, the cache grows beyond the budget
			p.load(i)
		}
		if l := p.all[i].loading; l != nil {
			loads = append(loads, l)
		}
	}
	if !p.ahead {
		p.ahead = true
		p.work.Go(p.fetchAhead)
	}
	return loads
}

// ready reports whether a piece is loaded, or will be. The caller holds p.mu.
func (p *pieces) ready(i int) bool { return p.all[i].Table != nil || p.all[i].loading != nil }

// load starts to load a piece. The caller holds p.mu.
func (p *pieces) load(i int) {
	x := &p.all[i]
	l := &loading{done: make(chan struct{})}
	x.loading, x.own = l, x.own || !x.onDisk
	p.resize(x, x.bytes)
	p.loads++
	p.work.Go(func() {
		defer close(l.done)
		var t *mapped.Table
		select {
		case p.cores <- struct{}{}:
			t, l.err = p.open(i)
			<-p.cores
		case <-p.ctx.Done():
			l.err = mapped.ErrClosed
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.loads--
		if x.Table, x.loading, x.failed = t, nil, l.err != nil; t != nil {
			p.resize(x, t.ShardBytes())
		} else {
			x.onDisk = false
			p.disk -= x.bytes
		}
		p.moved.Broadcast()
	})
}

// resize sets the size of a piece on disk. The caller holds p.mu.
func (p *pieces) resize(x *piece, bytes int64) {
	if x.onDisk {
		p.disk -= x.bytes
	}
	x.bytes, x.onDisk = bytes, true
	p.disk += bytes
}

// fetchAhead loads the pieces that will be needed next, until all are loaded.
func (p *pieces) fetchAhead() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for ; p.ctx.Err() == nil; p.moved.Wait() {
		for p.loads < cap(p.cores) { // more would delay what Read needs at once
			i, step := p.missing()
			if i < 0 && !p.once && p.disk <= p.budget && !slices.ContainsFunc(p.all, func(x piece) bool { return x.Table == nil }) {
				p.loaded.Store(true)
				p.mu.Unlock()
				if t, err := p.set.open(p.set.about.Parts, p.opts); err == nil { // it fails if the cache has just vanished
					p.whole.Store(t)
				}
				p.mu.Lock()
				return
			}
			if i < 0 || !p.makeRoom(i, step) {
				break
			}
			p.load(i)
		}
	}
}

// missing returns a piece to load next, and the step that needs it, or -1.
func (p *pieces) missing() (i, step int) {
	ready := func(i int) bool { return p.ready(i) || p.all[i].failed }
	all := true
	for i := range p.all {
		all = all && ready(i)
	}
	if all { // looking ahead takes time
		return -1, never
	}
	if p.future != nil {
		if i, step = p.future.missing(ready); i >= 0 || p.once {
			return i, step
		}
	}
	for i := range p.all {
		if !ready(i) && p.disk+p.all[i].bytes <= p.budget {
			return i, never
		}
	}
	return -1, never
}

// open decodes a piece if necessary, and opens its shards.
func (p *pieces) open(i int) (t *mapped.Table, err error) {
	for range 3 { // another process may remove it
		if free, _ := cachedir.DiskFree(filepath.Dir(p.set.dir)); free < p.all[i].bytes && !intact(p.set.partDir(i)) {
			err = fmt.Errorf("shards: %w", p.set.advise(syscall.ENOSPC))
		} else if err = p.set.decode(p.ctx, i, p.types, new(atomic.Int64), func(string) {}); err != nil {
			err = fmt.Errorf("shards: %w", p.set.advise(err))
		} else {
			if _, err := os.Stat(p.set.aboutFile()); err != nil { // another process has removed all, and must find this part
				_ = p.set.describe(p.ctx, p.types)
			}
			t, err = p.set.open(p.set.about.Parts[i:i+1], p.opts)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	if err != nil {
		return nil, p.set.explain(err)
	}
	if want := p.all[i].End - p.all[i].First; t.Len() != want {
		return nil, errors.Join(fmt.Errorf("shards: %s has %d rows in part %d, and had %d before: it was changed", p.set.path, t.Len(), i, want), t.Close())
	}
	return t, nil
}
