package residency

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// Process tracks resources that the operating system limits per process: memory mappings, and the file descriptors
// used by chunk loads. The zero value is ready to use.
type Process struct {
	mappings atomic.Int64 // memory mappings used by all open chunks
	loads    atomic.Int64 // number of running chunk loads
	tables   sync.Map     // set of open tables, keyed by *manager
}

// Pipeline limits the concurrent chunk loads of all tables in a data pipeline, so that a hundred sources use no more
// connections and memory than one. Each load holds a slot, even while its server stalls, which is why pipelines do
// not share slots. The zero value is ready to use.
type Pipeline struct {
	activeTables atomic.Int64 // number of tables that have served at least one step

	mu             sync.Mutex
	tables         map[*manager]*tableState
	startingTables int       // number of tables whose first step is waiting for chunks
	pausedUntil    time.Time // prefetching is paused until this time
	loads          [2]int    // total weight of the running loads, indexed by loadPurpose
	lastLoad       time.Time // when a load last started or finished
}

// tableState is the scheduling state that a Pipeline keeps for each table.
type tableState struct {
	isStarting bool
	wantsSlot  bool // whether the table was denied a load slot and must be woken
	isPaused   bool // whether the table's prefetch is delayed until Pipeline.pausedUntil
}

// loadPurpose distinguishes chunk loads that a reader is waiting for from prefetches.
type loadPurpose int

const (
	forReader loadPurpose = iota
	forPrefetch
)

// loadCapacity is the maximum total weight of a pipeline's concurrent chunk loads. Each load weighs loadCapacity
// divided by its table's Config.Workers.
const loadCapacity = 1 << 20

// prefetchPausePerTable is how long prefetching pauses after the first step of a mixture, for each source beyond the
// first. Prefetching would otherwise take CPU time from ranks that are still waiting for their first batch.
const prefetchPausePerTable = 10 * time.Millisecond

func (p *Pipeline) add(m *manager) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.tables == nil {
		p.tables = map[*manager]*tableState{}
	}
	p.tables[m] = &tableState{}
}

func (p *Pipeline) remove(m *manager) {
	p.setStarting(m, false)
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.tables, m)
}

// tryAcquireSlot reports whether m may start loading a chunk. If so, m must call releaseSlot afterwards. If not, m is
// woken when it should try again.
//
// Prefetches never delay loads for readers: they use only spare capacity, and none while any table is waiting for its
// first step. If all loads appear to be stuck, a table with no running load may exceed the limit by one. If the
// process is low on file descriptors, each pipeline may still run one load per purpose.
func (p *Pipeline) tryAcquireSlot(m *manager, purpose loadPurpose) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	weight := loadCapacity / m.Workers
	hasDescriptors := p.loads[purpose] == 0 || m.Process.loads.Load() < int64(disk.MaxOpen()/16)
	var ok bool
	if purpose == forReader {
		ok = hasDescriptors && p.loads[forReader]+weight <= loadCapacity || m.jobs == 0 && time.Since(p.lastLoad) > stallTimeout
	} else {
		paused := time.Now().Before(p.pausedUntil)
		p.tables[m].isPaused = paused
		ok = hasDescriptors && p.loads[forReader]+p.loads[forPrefetch]+weight <= loadCapacity && p.startingTables == 0 && !paused
	}
	if !ok {
		p.tables[m].wantsSlot = true
		return false
	}
	p.loads[purpose] += weight
	m.Process.loads.Add(1)
	p.lastLoad = time.Now()
	return true
}

// releaseSlot releases a slot acquired with tryAcquireSlot, and wakes the tables that are waiting for one.
func (p *Pipeline) releaseSlot(m *manager, purpose loadPurpose) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.loads[purpose] -= loadCapacity / m.Workers
	m.Process.loads.Add(-1)
	p.lastLoad = time.Now()
	p.wakeWaitingTables()
}

// setStarting records whether m's table is waiting for the chunks of its first step. Prefetching is suspended while
// any table is in that state.
func (p *Pipeline) setStarting(m *manager, starting bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.tables[m]
	if state.isStarting == starting {
		return
	}
	state.isStarting = starting
	if starting {
		p.startingTables++
		return
	}
	p.startingTables--
	if p.startingTables == 0 {
		p.pausedUntil = time.Now().Add(prefetchPausePerTable * time.Duration(p.activeTables.Load()-1))
		p.wakeWaitingTables()
	}
}

// takePrefetchPause returns the time remaining in the prefetch pause that follows the first step. ok reports whether
// that pause has delayed a prefetch by m since the previous call.
func (p *Pipeline) takePrefetchPause(m *manager) (remaining time.Duration, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.tables[m]
	ok = state.isPaused
	state.isPaused = false
	return time.Until(p.pausedUntil), ok
}

func (p *Pipeline) wakeWaitingTables() {
	for m, state := range p.tables {
		if state.wantsSlot {
			state.wantsSlot = false
			signal(m.wake)
		}
	}
}

// reclaimMappings asks all tables to unmap the chunks that they will not need soon.
func (p *Process) reclaimMappings() {
	for m := range p.tables.Range {
		signal(m.(*manager).lowOnMappings)
	}
}

// signal performs a non-blocking send on the buffered channel c.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
