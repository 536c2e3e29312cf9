package residency

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// The default size of a chunk in these tests, in rows and in bytes.
const chunkRows, chunkBytes = 100, 1000

// fakeCache simulates the disk cache in memory. It fails the test if a table loads a chunk without reserving space,
// exceeds the size limit without a warning, closes a chunk that is being read, or leaks a mapping.
type fakeCache struct {
	t        *testing.T
	limit    int64
	process  *Process // shared by all tables
	pipeline *Pipeline

	mu        sync.Mutex
	onDisk    map[string]int64 // the size of each chunk
	tables    []*fakeTable     // open tables
	decodes   int
	calls     int // number of calls to Reserve and Demand
	turns     int // number of waits for space so far
	warnings  []string
	mayExceed bool // whether the cache may exceed its size limit
}

// runWithCache runs test in a synctest bubble, with a fake cache that holds up to capacity chunks. It fails if a
// goroutine or a memory mapping is leaked.
func runWithCache(t *testing.T, capacity int, test func(t *testing.T, c *fakeCache)) {
	process, p := new(Process), new(Pipeline)
	synctest.Test(t, func(t *testing.T) {
		test(t, &fakeCache{t: t, limit: int64(capacity) * chunkBytes, process: process, pipeline: p, onDisk: map[string]int64{}})
	})
	if process.mappings.Load() != 0 || process.loads.Load() != 0 || p.activeTables.Load() != 0 || p.loads != [2]int{} || p.startingTables != 0 || len(p.tables) > 0 {
		t.Errorf("mappings, loads or tables were leaked; pipeline state: %+v", p)
	}
}

// fakeTable wraps the manager under test, and implements the Store and Account interfaces for it. Its fields are
// guarded by cache.mu.
type fakeTable struct {
	cache  *fakeCache
	m      *manager
	close  func()
	size   int64                                      // size of a decoded chunk
	decode func(ctx context.Context, chunk int) error // simulates decoding; may block or fail

	mapped       map[string]bool
	inUse        map[int]int // number of readers of each chunk
	fullMappings int         // number of open mappings from MapAll
	waiters      int
	loads        []int

	demanded chan struct{}
	claims   map[string]int64
	want     int64
	urgency  cachedir.Urgency
	turn     int // position in the queue for space; 0 if no reader is waiting
}

// open opens a table with the given number of chunks. Tables with the same name share their cached chunks.
func (c *fakeCache) open(name string, chunks int, options ...func(*Config)) *fakeTable {
	f := &fakeTable{
		cache:    c,
		size:     chunkBytes,
		decode:   func(context.Context, int) error { return nil },
		mapped:   map[string]bool{},
		inUse:    map[int]int{},
		claims:   map[string]int64{},
		demanded: make(chan struct{}, 1),
	}
	cfg := Config{Name: name, Shards: chunks, Store: f, Account: f, Process: c.process, Pipeline: c.pipeline, Workers: 2, MaxMappings: func() int64 { return 1 << 20 }}
	for i := range chunks {
		// estimateSize adds 1
		cfg.Chunks = append(cfg.Chunks, Chunk{Dir: fmt.Sprint(name, "/", i), Rows: chunkRows, Bytes: chunkBytes - 1})
	}
	for _, option := range options {
		option(&cfg)
	}
	f.m = newManager(c.t.Context(), cfg)
	f.m.prepare = func(*mapped.Table, bool, int64) {}
	f.close = sync.OnceFunc(func() {
		f.m.cancel()
		if err := f.m.close(); err != nil {
			c.t.Error(err)
		}
	})
	c.t.Cleanup(f.close)
	c.withLock(func() { c.tables = append(c.tables, f) })
	go f.m.run()
	return f
}

func (c *fakeCache) withLock(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// read loads the chunks that step needs, and calls whileInUse before it releases them.
func (f *fakeTable) read(ctx context.Context, step batch.Step, whileInUse func()) error {
	addReader := func(n int) {
		f.cache.withLock(func() {
			for _, row := range step.Samples {
				i := row / chunkRows
				f.inUse[i] += n
				if dir := f.m.Chunks[i].Dir; !f.mapped[dir] || f.cache.onDisk[dir] == 0 {
					f.cache.t.Errorf("%s is read, but isn't open", dir)
				}
			}
		})
	}
	return f.m.withChunks(ctx, step, func() error {
		addReader(1)
		whileInUse()
		addReader(-1)
		return nil
	})
}

// mustRead simulates a read of step that lasts one millisecond, and fails the test on error.
func (f *fakeTable) mustRead(step batch.Step) {
	if err := f.read(f.cache.t.Context(), step, func() { time.Sleep(time.Millisecond) }); err != nil {
		f.cache.t.Errorf("step %d of epoch %d: %v", step.Index, step.Epoch, err)
	}
}

// mustFollow sets the sampling order that the manager uses for prefetching and eviction. It fails the test on error.
func (f *fakeTable) mustFollow(order order) {
	if err := f.m.follow(order); err != nil {
		f.cache.t.Fatal(err)
	}
}

// cachedChunks returns the indexes of the table's chunks that are in the cache.
func (f *fakeTable) cachedChunks() (chunks []int) {
	f.cache.withLock(func() {
		for i, chunk := range f.m.Chunks {
			if f.cache.onDisk[chunk.Dir] > 0 {
				chunks = append(chunks, i)
			}
		}
	})
	return chunks
}

// allWarnings returns a copy of the warnings that the cache's tables have reported.
func (c *fakeCache) allWarnings() (warnings []string) {
	c.withLock(func() { warnings = slices.Clone(c.warnings) })
	return warnings
}

// stepForChunks returns step 0 of epoch 0, with one row from each of the given chunks.
func stepForChunks(chunks ...int) (step batch.Step) {
	for _, i := range chunks {
		step.Samples = append(step.Samples, i*chunkRows)
	}
	return step
}

// fixedOrder returns a sampling order that visits the given chunks in sequence in every epoch, and spends stepsEach
// steps on each chunk.
func fixedOrder(epochs, stepsEach int, chunks ...int) order {
	return func(epoch, skip int) iter.Seq[batch.Step] {
		return func(yield func(batch.Step) bool) {
			for i := skip; epoch < epochs && i < stepsEach*len(chunks); i++ {
				row := chunks[i/stepsEach]*chunkRows + i%stepsEach
				if !yield(batch.Step{Epoch: epoch, Index: i, Samples: []int{row}}) {
					return
				}
			}
		}
	}
}

// The following methods implement Store.

func (f *fakeTable) Load(ctx context.Context, i int, _ int64) (*Mapping, error) {
	c, dir := f.cache, f.m.Chunks[i].Dir
	c.withLock(func() {
		f.loads = append(f.loads, i)
		if _, ok := f.claims[dir]; !ok {
			c.t.Errorf("%s is loaded without a reservation", dir)
		}
	})
	if f.Size(i) == 0 {
		if err := f.decode(ctx, i); err != nil {
			return nil, err
		}
	}
	c.withLock(func() {
		if c.onDisk[dir] == 0 {
			c.decodes++
			c.onDisk[dir] = f.size
		}
		if c.usedBytes() > c.limit && !c.mayExceed {
			c.t.Errorf("with %s the cache has %d bytes, and a budget of %d", dir, c.usedBytes(), c.limit)
		}
		if f.mapped[dir] {
			c.t.Errorf("%s is mapped twice", dir)
		}
		f.mapped[dir] = true
	})
	unmap := func() error {
		c.withLock(func() {
			if f.inUse[i] > 0 {
				c.t.Errorf("%s is closed while it is read", dir)
			}
			delete(f.mapped, dir)
		})
		return nil
	}
	return &Mapping{Bytes: f.size, Count: 1, Close: unmap}, nil
}

func (f *fakeTable) MapAll() (*Mapping, error) {
	f.cache.withLock(func() { f.fullMappings++ })
	unmap := func() error {
		f.cache.withLock(func() { f.fullMappings-- })
		return nil
	}
	return &Mapping{Close: unmap}, nil
}

func (f *fakeTable) Size(i int) (size int64) {
	f.cache.withLock(func() { size = f.cache.onDisk[f.m.Chunks[i].Dir] })
	return size
}

func (f *fakeTable) StartWait() (end func()) {
	f.cache.withLock(func() { f.waiters++ })
	return func() { f.cache.withLock(func() { f.waiters-- }) }
}

func (f *fakeTable) Warn(message string) {
	f.cache.withLock(func() {
		if !slices.Contains(f.cache.warnings, message) {
			f.cache.warnings = append(f.cache.warnings, message)
		}
	})
}

// The following methods implement Account. They behave like cachedir.Account, with one exception: if a table fails to
// decode a chunk that a second table has also claimed, the second table inherits the reservation. As a result, only
// the manager can cause the cache to exceed its size limit.

func (c *fakeCache) usedBytes() (bytes int64) {
	for _, size := range c.onDisk {
		bytes += size
	}
	return bytes
}

func (c *fakeCache) freeBytes() int64 {
	room := c.limit - c.usedBytes()
	for _, f := range c.tables {
		for dir, cost := range f.claims {
			if c.onDisk[dir] == 0 {
				room -= cost
			}
		}
	}
	return room
}

func (c *fakeCache) isClaimed(dir string) bool {
	return slices.ContainsFunc(c.tables, func(f *fakeTable) bool {
		_, ok := f.claims[dir]
		return ok
	})
}

// remove removes a chunk, unless a table has mapped or claimed it.
func (c *fakeCache) remove(dir string) {
	if !c.isClaimed(dir) && !slices.ContainsFunc(c.tables, func(f *fakeTable) bool { return f.mapped[dir] }) {
		delete(c.onDisk, dir)
	}
}

// hasWaitedLonger reports whether f has been waiting for cache space longer than other.
func (f *fakeTable) hasWaitedLonger(other *fakeTable) bool {
	return f.turn != 0 && (other.turn == 0 || f.turn < other.turn)
}

func (f *fakeTable) Budget(int64) cachedir.Budget { return cachedir.Budget{Bytes: f.cache.limit} }
func (f *fakeTable) Demanded() <-chan struct{}    { return f.demanded }
func (f *fakeTable) InvalidateUsage()             {}

// Reserve reserves cache space for claims, evicting unused chunks if urgency allows. It returns the number of bytes
// that are still needed, or 0 on success.
func (f *fakeTable) Reserve(claims []cachedir.Claim, urgency cachedir.Urgency) (lacking int64) {
	c := f.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls++
	if urgency < cachedir.Waiting {
		f.turn = 0
	} else if f.turn == 0 {
		c.turns++
		f.turn = c.turns
	}
	var need, promised int64
	costs := map[string]int64{}
	for _, claim := range claims {
		costs[claim.Dir] = 0
		if c.onDisk[claim.Dir] == 0 && !c.isClaimed(claim.Dir) {
			costs[claim.Dir] = claim.Bytes
			need += claim.Bytes
		}
	}
	for _, other := range c.tables {
		if other.hasWaitedLonger(f) {
			promised += other.want
		}
	}
	if urgency == cachedir.Forced {
		c.mayExceed = true
		if len(c.warnings) == 0 {
			c.t.Error("the budget is exceeded without a warning")
		}
	} else if need > 0 || len(claims) == 0 {
		for dir := range c.onDisk {
			if _, wanted := costs[dir]; !wanted && urgency != cachedir.Idle && need+promised > c.freeBytes() {
				c.remove(dir)
			}
		}
		lacking = need + promised - c.freeBytes()
		if lacking > 0 {
			f.want, f.urgency = need, urgency
			for _, other := range c.tables {
				signal(other.demanded)
			}
			return lacking
		}
	}
	for dir, cost := range costs {
		f.claims[dir] = cost
	}
	f.withdraw()
	return 0
}

// Withdraw cancels the table's pending request for cache space.
func (f *fakeTable) Withdraw() { f.cache.withLock(f.withdraw) }

func (f *fakeTable) withdraw() {
	f.want, f.urgency = 0, cachedir.Idle
	f.turn = 0
}

// Settle releases the table's reservation for dir. It reports whether the table had reserved any space, and if so,
// whether the cache is now over its size limit.
func (f *fakeTable) Settle(dir string, _ int64, _ bool) (paid, over bool) {
	f.cache.withLock(func() {
		paid = f.claims[dir] > 0
		for _, other := range f.cache.tables {
			if _, ok := other.claims[dir]; ok && paid && f.cache.onDisk[dir] == 0 && other != f {
				other.claims[dir] = f.claims[dir]
				break
			}
		}
		delete(f.claims, dir)
		over = paid && f.cache.freeBytes() < 0
	})
	return paid, over
}

func (f *fakeTable) Release(dir string, _ int64, remove bool) {
	if remove {
		f.cache.withLock(func() { f.cache.remove(dir) })
	}
}

// Demand returns the most urgent request for cache space from the other tables.
func (f *fakeTable) Demand() (d cachedir.Demand) {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	f.cache.calls++
	for _, other := range f.cache.tables {
		if other == f {
			continue
		}
		if len(other.mapped) > 0 || len(other.claims) > 0 || other.hasWaitedLonger(f) {
			d.Active++
		}
		d.Loading = d.Loading || len(other.claims) > 0
		if lacking := other.want - f.cache.freeBytes(); lacking > 0 && other.urgency > d.Urgency && !f.hasWaitedLonger(other) {
			d.Bytes, d.Urgency = lacking, other.urgency
		}
	}
	return d
}

func (f *fakeTable) Close() {
	c := f.cache
	c.withLock(func() {
		if len(f.mapped) > 0 || f.fullMappings > 0 {
			c.t.Errorf("after Close, %v and %d whole tables are mapped", f.mapped, f.fullMappings)
		}
		c.tables = slices.DeleteFunc(c.tables, func(other *fakeTable) bool { return other == f })
	})
}
