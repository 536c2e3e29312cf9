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

// evictionState is the manager's state for evicting chunks and waiting for cache space.
type evictionState struct {
	victims    []chunkUse           // next chunks to evict, saved from the last sort
	closeCount int                  // number of times a chunk was closed in this epoch
	overBudget bool                 // whether the cache might currently be over its size limit
	onShortage func(problem string) // if not nil, receives warnings that the cache is too small

	lastShortage time.Time // when this or another table last ran out of space
	lastStarved  time.Time // when a reservation with urgency Starved last failed
	waitingSince time.Time // when a reader started waiting for space; zero if none is waiting
	stalledSince time.Time // last time during that wait at which another table was seen loading
	timedOut     bool      // whether the last wait for space timed out
}

// A reader waits up to stallTimeout for cache space and then exceeds the size limit, because the process that holds
// the space may be suspended. It waits up to maxSpaceWait if that process seems to be downloading.
const (
	stallTimeout = 10 * time.Second
	maxSpaceWait = 5 * time.Minute
)

// Special values for keepUntil parameters. keepUntil is a step number: chunks that are needed at or before that step
// are not evicted. Chunks that are being read are never evicted.
const (
	keepNone = -1
	keepAll  = never
)

// reserveForReader tries to reserve cache space for the absent chunks of a request that needs totalChunks chunks in
// all. The manager retries it until it returns true. The urgency rises from Waiting to Starved over time. If waiting
// cannot help, the reservation is forced, which exceeds the cache size limit.
func (m *manager) reserveForReader(absent []int, totalChunks int) bool {
	now := time.Now()
	if m.waitingSince.IsZero() {
		m.waitingSince = now
		m.stalledSince = now
	}
	waited := now.Sub(m.waitingSince)
	demand := m.Account.Demand()
	if demand.Loading {
		m.stalledSince = now
	}

	grace := 3 * maxRetryDelay // time for other tables to notice the demand
	if now.Sub(m.lastStarved) < time.Second {
		grace = 2 * minRetryDelay
	}
	urgency, keepUntil := cachedir.Waiting, m.schedule.lastInFlight()
	if demand.Active == 0 || waited > grace {
		urgency, keepUntil = cachedir.Starved, keepNone
	}
	if m.reserve(absent, urgency, keepUntil) {
		m.waitingSince = time.Time{}
		m.timedOut = false
		return true
	}
	if urgency != cachedir.Starved {
		return false
	}

	m.lastStarved = now
	m.timedOut = m.timedOut || now.Sub(m.stalledSince) > stallTimeout || waited > maxSpaceWait
	nothingToEvict := demand.Active == 0 && len(m.open)+len(absent) == totalChunks
	hasPendingJobs := m.jobs > 0 || len(m.queue) > 0
	waitingMayHelp := !nothingToEvict && !m.timedOut
	if hasPendingJobs || waitingMayHelp {
		return false
	}
	m.Account.InvalidateUsage() // a table that was just closed may have left evictable chunks
	if !m.reserve(absent, urgency, keepUntil) {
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
	m.Store.Warn(fmt.Sprintf("%s: %s; %s", m.Name, problem, m.smallCacheAdvice()))
}

// smallCacheAdvice returns the default advice for messages about a cache that is too small.
func (r *sharedState) smallCacheAdvice() string {
	return fmt.Sprintf("use a larger cache (increase SHARDFEED_CACHE_SIZE, or set SHARDFEED_CACHE to a larger disk), "+
		"or use the sampling order streaming:auto, "+
		"which reads only a few of the %d shards at a time (streaming:N reads N shards across all ranks)", r.Shards)
}

// reserve reserves cache space for either all of the given chunks or none, and reports whether it succeeded. If
// necessary, it evicts chunks that are not needed until after step keepUntil.
func (m *manager) reserve(chunks []int, urgency cachedir.Urgency, keepUntil int) bool {
	claims := make([]cachedir.Claim, len(chunks))
	for n, i := range chunks {
		claims[n] = cachedir.Claim{Dir: m.Chunks[i].Dir, Bytes: m.estimateSize(i)}
	}
	for {
		shortfall := m.Account.Reserve(claims, urgency)
		if shortfall == 0 {
			return true
		}
		m.lastShortage = time.Now()
		if !m.evict(shortfall, keepUntil) {
			return false
		}
	}
}

// evictForOtherTables evicts chunks for as long as another table needs cache space. It reports whether it evicted
// any.
func (m *manager) evictForOtherTables() (evicted bool) {
	for {
		demand := m.Account.Demand()
		var keepUntil int
		switch demand.Urgency {
		case cachedir.Idle:
			return evicted
		case cachedir.Ahead:
			keepUntil = m.lastPrefetchedStep()
		case cachedir.Starved:
			keepUntil = keepNone
		default:
			keepUntil = m.schedule.lastInFlight()
		}
		m.lastShortage = time.Now()
		if demand.Urgency == cachedir.Ahead && m.combined.Load() != nil {
			return evicted // readers of the combined mapping do not report their position, so any chunk may be needed next
		}
		m.closeCombined()
		if !m.evict(demand.Bytes, keepUntil) {
			return evicted
		}
		evicted = true
	}
}

// handleRelease runs after a reader has released chunks, if reportRelease is set. If there is only one epoch, it
// deletes the chunks that this table decoded and that no later step needs.
func (m *manager) handleRelease(chunks []int) {
	m.advance()
	for _, i := range chunks {
		chunk := m.open[i]
		isSingleUse := m.singleEpoch && chunk != nil && chunk.decoded
		if isSingleUse && m.schedule.isFinished(i) {
			m.closeChunk(i, true)
		}
	}
	if m.waitingSince.IsZero() { // enforceLimits would cost a waiting reader its place in line
		m.enforceLimits()
	}
}

// enforceLimits evicts chunks if the cache is over its size limit because their sizes were underestimated. It also
// unmaps chunks if the process has too many memory mappings.
func (m *manager) enforceLimits() {
	if m.overBudget {
		fits := m.reserve(nil, cachedir.Ahead, m.schedule.lastInFlight())
		m.overBudget = !fits && m.anyInUse() // try again when readers release their chunks
	}
	m.limitMappings(m.MaxMappings(), keepNone)
}

// anyInUse reports whether any chunk is being read.
func (m *manager) anyInUse() bool {
	for i := range m.open {
		if m.refs[i].Load() != openFlag {
			return true
		}
	}
	return false
}

// softMappingLimit returns how many memory mappings all tables together may keep for future steps. It leaves an
// eighth of the hard limit for the steps currently being read.
func (m *manager) softMappingLimit() int64 {
	limit := m.MaxMappings()
	return limit - limit/8
}

// limitMappings unmaps chunks until the process has at most limit memory mappings, sparing chunks that are needed by
// step keepUntil. The chunks stay on disk.
func (m *manager) limitMappings(limit int64, keepUntil int) {
	if m.Process.mappings.Load() <= limit {
		return
	}
	for i := range m.evictionCandidates(keepUntil) {
		m.closeChunk(i, false)
		if m.Process.mappings.Load() <= limit {
			return
		}
	}
}

// evict tries to evict chunks with a total size of at least bytes, sparing chunks that are needed by step keepUntil.
// It reports whether it evicted any.
func (m *manager) evict(bytes int64, keepUntil int) (evicted bool) {
	for i := range m.evictionCandidates(keepUntil) {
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

// evictionCandidates yields the open chunks that are not needed by step keepUntil, starting with the one whose next
// use is furthest away. If the sampling order is unknown, it starts with the oldest.
//
// Sorting is expensive, so the first eighth of the result is saved in m.victims for later calls.
func (m *manager) evictionCandidates(keepUntil int) iter.Seq[int] {
	s := &m.schedule
	return func(yield func(int) bool) {
		for len(m.victims) > 0 {
			v := m.victims[0]
			m.victims = m.victims[1:]
			use := s.nextUse(v.chunk)
			valid := m.open[v.chunk] != nil && use >= v.step && use > max(keepUntil, s.lastInFlight())
			if valid && !yield(v.chunk) {
				return
			}
		}
		all := slices.Collect(maps.Keys(m.open))
		if s.hasStarted() {
			s.sortForEviction(all)
		} else {
			slices.SortFunc(all, func(i, j int) int { return cmp.Compare(m.open[i].serial, m.open[j].serial) })
		}
		for _, i := range all[:len(all)/8] {
			m.victims = append(m.victims, chunkUse{i, s.nextUse(i)})
		}
		for _, i := range all {
			if s.nextUse(i) <= keepUntil || !yield(i) {
				return
			}
		}
	}
}

// closeChunk unmaps chunk i, or returns false if the chunk is being read. If remove is true, it also deletes the
// chunk from disk, unless another table has it open.
func (m *manager) closeChunk(i int, remove bool) bool {
	if !m.refs[i].CompareAndSwap(openFlag, 0) {
		return false
	}
	m.closeCombined()
	size := m.open[i].size
	_ = m.unmap(i) // safe to ignore: nothing was written
	m.rows.All[i].Table = nil
	m.Account.Release(m.Chunks[i].Dir, size, remove)

	m.closeCount++
	m.prefetchPaused = false
	m.prefetched = slices.DeleteFunc(m.prefetched, func(n chunkUse) bool { return n.chunk == i })
	m.schedule.markMissing(i)
	thrashing := m.schedule.isPartlyRead(i) || m.schedule.hasStarted() && m.closeCount > 3*len(m.Chunks)
	if remove && thrashing {
		m.warnSmallCache(footprint.Slow)
	}
	return true
}
