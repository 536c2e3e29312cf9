package residency

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/footprint"
)

// eviction is what the manager knows about room in the cache.
type eviction struct {
	victims    []need               // the next chunks to evict, from the last sort
	closed     int                  // how often a chunk was closed in this epoch
	overBudget bool                 // whether the cache may exceed the budget
	onShortage func(problem string) // see footprint.Table; it may be nil

	lastShortage time.Time // when this table or another last lacked room
	lastStarved  time.Time // when a reserve with the urgency Starved last failed
	waitingSince time.Time // when a reader began to wait for room; zero if none waits
	stalledSince time.Time // when another table was last loading during that wait
	timedOut     bool      // whether the last wait for room has timed out
}

// A reader waits this long for room, and then exceeds the budget, since the process that holds
// the room may be stopped. It waits longer if that process seems to be downloading.
const (
	patience     = 10 * time.Second
	longPatience = 5 * time.Minute
)

// An argument named keep is the number of a step. Chunks that are needed up to that step aren't
// evicted. Neither is a chunk that is being read.
const (
	keepNone = -1
	keepAll  = never
)

// reserveForReader tries to reserve room for the absent chunks of a request. needed also counts the
// request's other chunks. The manager calls it again until it returns true. The urgency rises from Waiting
// to Starved. If waiting can't help, it becomes Forced, which exceeds the budget.
func (m *manager) reserveForReader(absent []int, needed int) bool {
	now := time.Now()
	if m.waitingSince.IsZero() {
		m.waitingSince = now
		m.stalledSince = now
	}
	waited := now.Sub(m.waitingSince)
	others := m.Account.Demand()
	if others.Loading {
		m.stalledSince = now
	}

	grace := 3 * slowTick // for the others to notice
	if now.Sub(m.lastStarved) < time.Second {
		grace = 2 * quickTick
	}
	urgency, keep := cachedir.Waiting, m.schedule.lastInFlight()
	if others.Active == 0 || waited > grace {
		urgency, keep = cachedir.Starved, keepNone
	}
	if m.reserve(absent, urgency, keep) {
		m.waitingSince = time.Time{}
		m.timedOut = false
		return true
	}
	if urgency != cachedir.Starved {
		return false
	}

	m.lastStarved = now
	m.timedOut = m.timedOut || now.Sub(m.stalledSince) > patience || waited > longPatience
	nothingToEvict := others.Active == 0 && len(m.open)+len(absent) == needed
	if m.jobs > 0 || len(m.queue) > 0 || !nothingToEvict && !m.timedOut {
		return false
	}
	m.Account.Recount() // a table that was just closed may have left chunks
	if !m.reserve(absent, urgency, keep) {
		if !m.timedOut && m.Account.Demand().Active > 0 {
			return false
		}
		m.warnSmallCache("the cache is exceeding its size limit because the shards needed for a single batch do not fit")
		m.reserve(absent, cachedir.Forced, keepAll)
	}
	m.waitingSince = time.Time{}
	return true
}

func (m *manager) warnSmallCache(problem string) {
	if m.onShortage != nil {
		m.onShortage(problem)
		return
	}
	m.Store.Warn(fmt.Sprintf("%s: %s; %s", m.Name, problem, m.advice()))
}

// advice says what to do about a small cache, for a caller that has only given its steps.
func (r *readers) advice() string {
	return fmt.Sprintf("use a larger cache (increase SHARDFEED_CACHE_SIZE, or set SHARDFEED_CACHE to a larger disk), "+
		"or use the sampling order streaming:auto, "+
		"which reads only a few of the %d shards at a time (streaming:N reads N shards across all ranks)", r.Shards)
}

// reserve reserves room for all of some chunks or for none, and evicts others if necessary.
func (m *manager) reserve(chunks []int, urgency cachedir.Urgency, keep int) bool {
	claims := make([]cachedir.Claim, len(chunks))
	for n, i := range chunks {
		claims[n] = cachedir.Claim{Dir: m.Chunks[i].Dir, Bytes: m.estimate(i)}
	}
	for {
		lacking := m.Account.Reserve(claims, urgency)
		if lacking == 0 {
			return true
		}
		m.lastShortage = time.Now()
		if !m.evict(lacking, keep) {
			return false
		}
	}
}

// evictForOthers evicts chunks while another table lacks room. It reports whether it evicted any.
func (m *manager) evictForOthers() (evicted bool) {
	for {
		demand := m.Account.Demand()
		var keep int
		switch demand.Urgency {
		case cachedir.Idle:
			return evicted
		case cachedir.Ahead:
			keep = m.lastPrefetched()
		case cachedir.Starved:
			keep = keepNone
		default:
			keep = m.schedule.lastInFlight()
		}
		m.lastShortage = time.Now()
		if demand.Urgency == cachedir.Ahead && m.whole.Load() != nil {
			return evicted // its readers don't report their progress, so any chunk may be needed next
		}
		m.closeWhole()
		if !m.evict(demand.Bytes, keep) {
			return evicted
		}
		evicted = true
	}
}

// released is called after a reader has released some chunks, if reportRelease is set. If the order
// has one epoch, it removes those that no later step needs.
func (m *manager) released(chunks []int) {
	m.advance()
	for _, i := range chunks {
		if chunk := m.open[i]; m.singleEpoch && chunk != nil && chunk.decoded && m.schedule.done(i) {
			m.closeChunk(i, true)
		}
	}
	if m.waitingSince.IsZero() { // trim would cost a waiting reader its turn
		m.trim()
	}
}

// trim evicts chunks if some were larger than their estimates, and closes chunks if too many are
// mapped.
func (m *manager) trim() {
	if m.overBudget {
		fits := m.reserve(nil, cachedir.Ahead, m.schedule.lastInFlight())
		m.overBudget = !fits && m.anyInUse() // try again when they are released
	}
	m.limitMappings(m.MaxMappings(), keepNone)
}

// anyInUse reports whether a chunk is being read.
func (m *manager) anyInUse() bool {
	for i := range m.open {
		if m.refs[i].Load() != isOpen {
			return true
		}
	}
	return false
}

// sharedMappings returns how many mappings the tables keep for later steps. The last eighth is for
// the steps that are being read.
func (m *manager) sharedMappings() int64 {
	most := m.MaxMappings()
	return most - most/8
}

// limitMappings closes chunks until the process has no more than most mappings. They stay on disk.
func (m *manager) limitMappings(most int64, keep int) {
	if m.Process.mappings.Load() <= most {
		return
	}
	for i := range m.candidates(keep) {
		m.closeChunk(i, false)
		if m.Process.mappings.Load() <= most {
			return
		}
	}
}

// evict evicts chunks until their sizes add up to bytes, or none is left. It reports whether it evicted
// any.
func (m *manager) evict(bytes int64, keep int) (evicted bool) {
	for i := range m.candidates(keep) {
		size := m.open[i].size
		if !m.closeChunk(i, true) {
			continue
		}
		evicted = true
		bytes -= size
		if bytes <= 0 {
			break
		}
	}
	return evicted
}

// candidates yields the open chunks in the order of eviction: the one that is needed last comes
// first. Without an order, the oldest comes first.
//
// Sorting is costly, so it saves the first eighth of the result in m.victims for later calls.
func (m *manager) candidates(keep int) iter.Seq[int] {
	s := &m.schedule
	return func(yield func(int) bool) {
		for len(m.victims) > 0 {
			v := m.victims[0]
			m.victims = m.victims[1:]
			use := s.nextUse(v.chunk)
			valid := m.open[v.chunk] != nil && use >= v.step && use > max(keep, s.lastInFlight())
			if valid && !yield(v.chunk) {
				return
			}
		}
		all := slices.Collect(maps.Keys(m.open))
		if s.started() {
			s.sortForEviction(all)
		} else {
			slices.SortFunc(all, func(i, j int) int { return cmp.Compare(m.open[i].serial, m.open[j].serial) })
		}
		for _, i := range all[:len(all)/8] {
			m.victims = append(m.victims, need{i, s.nextUse(i)})
		}
		for _, i := range all {
			if s.nextUse(i) <= keep || !yield(i) {
				return
			}
		}
	}
}

// closeChunk closes a chunk. It returns false if the chunk is being read. If remove is set, it
// also removes the chunk from the disk, unless another table has it open.
func (m *manager) closeChunk(i int, remove bool) bool {
	if !m.refs[i].CompareAndSwap(isOpen, 0) {
		return false
	}
	m.closeWhole()
	size := m.open[i].size
	_ = m.unmap(i) // nothing was written
	m.rows.All[i].Table = nil
	m.Account.Release(m.Chunks[i].Dir, size, remove)

	m.closed++
	m.paused = false
	m.prefetched = slices.DeleteFunc(m.prefetched, func(n need) bool { return n.chunk == i })
	m.schedule.markMissing(i)
	thrashing := m.schedule.midway(i) || m.schedule.started() && m.closed > 3*len(m.Chunks)
	if remove && thrashing {
		m.warnSmallCache(footprint.Slow)
	}
	return true
}
