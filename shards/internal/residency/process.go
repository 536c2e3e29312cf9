package residency

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// Process counts what the system limits for a whole process: mappings, and the descriptors of loads.
// Its zero value is ready to use.
type Process struct {
	mappings atomic.Int64 // of all open chunks
	loads    atomic.Int64 // that are running
	tables   sync.Map     // has each *manager as a key
}

// Pipeline gives turns to the tables of a pipeline, so that a hundred sources take no more connections
// and memory than one. A load keeps its turn while a server stalls, so pipelines don't share turns.
// Its zero value is ready to use.
type Pipeline struct {
	reading atomic.Int64 // the tables that have served a step

	mu         sync.Mutex
	tables     map[*manager]*tableState
	starting   int       // the tables whose first step waits for its chunks
	quietUntil time.Time // nothing is prefetched before
	loads      [2]int    // the weights of the running loads, by purpose
	lastLoad   time.Time // when a load last began or ended
}

// tableState is what a Pipeline knows of a table.
type tableState struct {
	starting bool
	refused  bool // whether it waits for a turn to load
	paused   bool // whether that wait ends at quietUntil
}

// purpose says why a chunk is loaded.
type purpose int

const (
	forReader purpose = iota
	forPrefetch
)

// capacity is the sum of the weights of the loads that may run at a time. The weight of a load is
// capacity divided by the Workers of its table.
const capacity = 1 << 20

// After the first step of a mixture, prefetching pauses this long for each further source. It would
// take the cores from the ranks that still wait for their first batch.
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

// takeTurn reports whether a table may start a load, and must call endTurn after it. If not, the
// table is woken when it should ask again.
//
// Readers never wait for prefetching. Prefetching takes only the capacity that they leave, and none
// while a first step waits. If all loads seem to hang, a table without one may start one more.
// If the process is short of descriptors, a pipeline still gets one load for each purpose.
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

// endTurn undoes takeTurn.
func (p *Pipeline) endTurn(m *manager, why purpose) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.loads[why] -= capacity / m.Workers
	m.Process.loads.Add(-1)
	p.lastLoad = time.Now()
	p.wakeRefused()
}

// setStarting records whether the first step of a table waits for its chunks.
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

// pauseOf returns how much longer the pause after a first step keeps a table from prefetching. ok is
// false if it doesn't.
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

// askForMappings asks all tables to close the chunks that they don't need soon.
func (p *Process) askForMappings() {
	for m := range p.tables.Range {
		signal(m.(*manager).mappingsShort)
	}
}

// signal sends to a channel with a buffer, unless that is full.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
