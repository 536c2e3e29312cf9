package cache

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// keeper opens and closes the pieces of a table. One goroutine owns its fields, so readers of open
// pieces never wait for it. Its work depends on the pieces that are used, not on those that exist.
type keeper struct {
	*pieces
	sparse  *mapped.Sparse
	types   []format.Column
	opts    mapped.Options
	account *cachedir.Account
	workers int // loads at a time

	open     map[int]*piece
	bytes    int64              // of the open pieces, with the files that they refer to
	loading  map[int][]*request // the pieces that have room and aren't open yet, and who waits for them
	queue    []int              // those of them that wait for a worker
	requests []*request         // that aren't answered, by step
	jobs     int                // goroutines that will send to finished
	finished chan func()

	guessed, measured int64 // bytes of the pieces that were loaded

	lookahead
	eviction
}

// piece is an open chunk of the table.
type piece struct {
	bytes int64 // in the cache
	own   bool  // whether it wasn't in the cache before
	order int64 // grows from piece to piece
	unpin func()
}

// request is a reader that waits for pieces.
type request struct {
	pieces   []int
	step     *place // nil if it reads no step
	done     chan error
	admitted bool // whether its pieces have room, and it counts as their user
	missing  int
}

// The keeper looks this often whether others need room: quickly, if any did in the last seconds.
const slowTick, quickTick = 50 * time.Millisecond, 4 * time.Millisecond

// run works until the table's context ends.
func (k *keeper) run() {
	tick := time.NewTimer(slowTick)
	defer tick.Stop()
	for k.ctx.Err() == nil {
		select {
		case f := <-k.calls:
			f(k)
		case f := <-k.finished:
			k.jobs--
			f()
		case <-k.moved:
		case <-tick.C:
			k.advance()
			if k.yield(); time.Since(k.tight) < 2*time.Second {
				tick.Reset(quickTick)
			} else {
				tick.Reset(slowTick)
			}
		case <-k.ctx.Done():
			continue
		}
		k.work()
	}
	for len(k.requests) > 0 {
		k.answer(k.requests[0], mapped.ErrClosed)
	}
	for ; k.jobs > 0; k.jobs-- {
		(<-k.finished)()
	}
}

// work starts the loads that readers wait for, and then those that they will need.
func (k *keeper) work() {
	k.advance()
	enough := k.admit()
	for len(k.queue) > 0 && k.jobs < k.workers {
		i := k.queue[0]
		if k.queue = k.queue[1:]; len(k.loading[i]) > 0 {
			k.load(i)
		} else { // its readers have left
			delete(k.loading, i)
			k.account.Settle(k.set.chunkDir(i), 0, false)
		}
	}
	if enough {
		if k.trim(); k.fetchAhead() {
			k.account.Withdraw()
		}
	}
	k.eager.Store(k.once || k.over || !enough)
}

// start runs a job in the background, and then its result in the keeper's goroutine.
func (k *keeper) start(job func() func()) {
	k.jobs++
	go func() { k.finished <- job() }()
}

// add takes a request.
func (k *keeper) add(r *request) {
	k.requests = append(k.requests, r)
	slices.SortStableFunc(k.requests, func(r, s *request) int {
		a, b := cmp.Or(r.step, &place{}), cmp.Or(s.step, &place{})
		return cmp.Or(cmp.Compare(a.epoch, b.epoch), cmp.Compare(a.index, b.index))
	})
	if r.step != nil {
		k.missed(r.pieces)
	}
}

// admit finds room for requests, in order. It returns false if one has to wait for room. That one
// uses no piece meanwhile, so ranks can't block each other.
func (k *keeper) admit() bool {
	for _, r := range slices.Clone(k.requests) {
		if r.admitted {
			continue
		}
		if first := k.requests[0]; !k.serving && r != first && r.step != nil && first.step != nil {
			continue // the first batch has the network to itself
		}
		absent := slices.DeleteFunc(slices.Clone(r.pieces), k.ready)
		if k.addUser(r.pieces, 1); len(absent) > 0 && !k.roomNow(absent, len(r.pieces)) {
			k.addUser(r.pieces, -1)
			return false
		}
		r.admitted, k.queue = true, append(k.queue, absent...)
		for _, i := range r.pieces {
			if k.open[i] == nil {
				k.loading[i] = append(k.loading[i], r)
				r.missing++
			}
		}
		if r.missing == 0 {
			k.answer(r, nil)
		}
	}
	k.waiting = time.Time{}
	return true
}

// ready reports whether a piece is open, or will be.
func (k *keeper) ready(i int) bool {
	_, loading := k.loading[i]
	return loading || k.open[i] != nil
}

// answer ends the wait of a reader.
func (k *keeper) answer(r *request, err error) {
	if err != nil {
		k.abandon(r)
	} else {
		k.requests = without(k.requests, r)
		k.serving = k.serving || r.step != nil
	}
	r.done <- err
}

// abandon undoes a request, also one that was answered.
func (k *keeper) abandon(r *request) {
	if k.requests = without(k.requests, r); !r.admitted {
		return
	}
	r.admitted = false
	k.addUser(r.pieces, -1)
	for _, i := range r.pieces {
		if waiting, ok := k.loading[i]; ok {
			k.loading[i] = without(waiting, r)
		}
	}
}

func without(all []*request, r *request) []*request {
	return slices.DeleteFunc(all, func(other *request) bool { return other == r })
}

// estimate returns about how many bytes a piece takes in the cache. It learns from those that were
// loaded, since compressed files don't tell.
func (k *keeper) estimate(i int) int64 {
	return int64(float64(k.set.meta.Chunks[i].Bytes+1) * float64(max(1, k.measured)) / float64(max(1, k.guessed)))
}

// load starts to load a piece that has room.
func (k *keeper) load(i int) {
	dir, estimate := k.set.chunkDir(i), k.estimate(i)
	k.start(func() func() {
		t, err := k.decodeAndOpen(i, estimate)
		x, over := &piece{bytes: cachedir.PartSize(dir)}, false
		if err == nil {
			x.unpin = cachedir.PinPart(dir)
		}
		x.own, over = k.account.Settle(dir, x.bytes, err == nil)
		return func() {
			waiting := k.loading[i]
			delete(k.loading, i)
			if k.over = k.over || over; k.over {
				k.eager.Store(true)
			}
			if err == nil {
				k.publish(i, x, t)
			} else if k.failed[i] = true; errors.Is(err, syscall.ENOSPC) {
				k.give(max(estimate, k.bytes/8), -1)
			}
			for _, r := range waiting {
				if r.missing--; r.missing == 0 || err != nil {
					k.answer(r, err)
				}
			}
		}
	})
}

// decodeAndOpen decodes a piece if necessary, and opens its shards. Any goroutine may call it.
func (k *keeper) decodeAndOpen(i int, estimate int64) (t *mapped.Table, err error) {
	d := k.set
	for range 3 { // the user may remove it
		if free, _ := cachedir.DiskFree(filepath.Dir(d.dir)); free < estimate && !cachedir.Exists(d.chunkDir(i)) {
			err = fmt.Errorf("shards: %w", d.advise(syscall.ENOSPC))
		} else if err = d.decode(k.ctx, i, k.types, new(atomic.Int64), func(string) {}); err != nil {
			err = fmt.Errorf("shards: %w", d.advise(err))
		} else {
			if _, err := os.Stat(d.metadataFile()); err != nil { // all was removed, and later runs must find this chunk
				_ = d.describe(k.ctx, k.types)
			}
			t, err = d.open(d.meta.Chunks[i:i+1], k.opts)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	if err != nil {
		return nil, d.explain(err)
	}
	if want := k.parts.All[i].End - k.parts.All[i].First; t.Len() != want {
		return nil, errors.Join(fmt.Errorf("shards: %s has %d rows, and had %d before: it was changed", d.meta.Chunks[i].Name, t.Len(), want), t.Close())
	}
	return t, nil
}

// publish lets readers take a piece.
func (k *keeper) publish(i int, x *piece, t *mapped.Table) {
	k.guessed += k.set.meta.Chunks[i].Bytes + 1
	k.measured += x.bytes
	k.bytes += t.Bytes()
	x.order, k.open[i], k.parts.All[i].Table = k.guessed, x, t
	delete(k.failed, i)
	k.sparse.Opened(t, x.own, k.bytes)
	k.users[i].Add(isOpen)
	all := mappings.Add(mappingsOf(t))
	if len(k.open) < len(k.users) || k.once || !k.tight.IsZero() || 2*all > k.maxMappings || k.whole.Load() != nil {
		return
	}
	k.start(func() func() {
		whole, err := k.set.open(k.set.meta.Chunks, k.opts) // it fails if the cache has just vanished
		return func() {
			if err == nil && (len(k.open) < len(k.users) || !k.whole.CompareAndSwap(nil, whole)) {
				whole.Close()
			}
		}
	})
}

// nulls returns the number of nulls in each column, or nil if a piece isn't open.
func (k *keeper) nulls() []int {
	if len(k.open) < len(k.users) {
		return nil
	}
	nulls := make([]int, len(k.sparse.Fields()))
	for _, part := range k.parts.All {
		for i, n := range part.Table.Nulls() {
			nulls[i] += n
		}
	}
	return nulls
}

// close closes all pieces, after run has returned.
func (k *keeper) close() (err error) {
	k.future.close()
	if t := k.whole.Load(); t != nil {
		err = t.Close()
	}
	for i, x := range k.open {
		k.users[i].Add(-isOpen)
		if err = errors.Join(err, k.unmap(i)); k.once && x.own {
			k.account.Release(k.set.chunkDir(i), x.bytes, true)
		}
	}
	k.account.Close()
	return err
}
