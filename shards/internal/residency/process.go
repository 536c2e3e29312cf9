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
	reading atomic.Int64 // number of tables that have served at least one step

	mu         sync.Mutex
	tables     map[*manager]*tableState
	starting   int       // number of tables whose first step is waiting for chunks
	quietUntil time.Time // prefetching is paused until this time
	loads      [2]int    // total weight of the running loads, indexed by loadPurpose
	lastLoad   time.Time // when a load last started or finished
}

// tableState is the scheduling state that a Pipeline keeps for each table.
type tableState struct {
	starting bool
	refused  bool // whether the table was denied a load slot and must be woken
	paused   bool // whether the table's prefetch is delayed until Pipeline.pausedUntil
}

// loadPurpose distinguishes chunk loads that a reader is waiting for from prefetches.
type purpose int

const (
	forReader purpose = iota
	forPrefetch
)

// loadCapacity is the maximum total weight of a pipeline's concurrent chunk loads. Each load weighs loadCapacity
// divided by its table's Config.Workers.
const capacity = 1 << 20

// prefetchPausePerTable is how long prefetching pauses after the first step of a mixture, for each source beyond the
// first. Prefetching would otherwise take CPU time from ranks that are still waiting for their first batch.
const quietPerTable = 10 * time.Millisecond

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
func (p *Pipeline) takeTurn(m *manager, why purpose) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	weight := capacity / m.Workers
	hasFiles := p.loads[why] == 0 || m.Process.loads.Load() < int64(disk.MaxOpen()/16)
	var ok bool
	if why == forReader {
		ok = hasFiles && p.loads[forReader]+weight <= capacity || m.jobs == 0 && time.Since(p.lastLoad) > patience
	} else {
		paused := time.Now().Before(p.quietUntil)
		p.tables[m].paused = paused
		ok = hasFiles && p.loads[forReader]+p.loads[forPrefetch]+weight <= capacity && p.starting == 0 && !paused
	}
	if !ok {
		p.tables[m].refused = true
		return false
	}
	p.loads[why] += weight
	m.Process.loads.Add(1)
	p.lastLoad = time.Now()
	return true
}

// releaseSlot releases a slot acquired with tryAcquireSlot, and wakes the tables that are waiting for one.
func (p *Pipeline) endTurn(m *manager, why purpose) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.loads[why] -= capacity / m.Workers
	m.Process.loads.Add(-1)
	p.lastLoad = time.Now()
	p.wakeRefused()
}

// setStarting records whether m's table is waiting for the chunks of its first step. Prefetching is suspended while
// any table is in that state.
func (p *Pipeline) setStarting(m *manager, starting bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.tables[m]
	if state.starting == starting {
		return
	}
	state.starting = starting
	if starting {
		p.starting++
		return
	}
	p.starting--
	if p.starting == 0 {
		p.quietUntil = time.Now().Add(quietPerTable * time.Duration(p.reading.Load()-1))
		p.wakeRefused()
	}
}

// takePrefetchPause returns the time remaining in the prefetch pause that follows the first step. ok reports whether
// that pause has delayed a prefetch by m since the previous call.
func (p *Pipeline) pauseOf(m *manager) (left time.Duration, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.tables[m]
	ok = state.paused
	state.paused = false
	return time.Until(p.quietUntil), ok
}

func (p *Pipeline) wakeRefused() {
	for m, state := range p.tables {
		if state.refused {
			state.refused = false
			signal(m.wake)
		}
	}
}

// reclaimMappings asks all tables to unmap the chunks that they will not need soon.
func (p *Process) askForMappings() {
	for m := range p.tables.Range {
		signal(m.(*manager).mappingsShort)
	}
}

// signal performs a non-blocking send on the buffered channel c.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
