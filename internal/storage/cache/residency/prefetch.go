package residency

import (
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/footprint"
)

// prefetchState is the manager's state for loading chunks before they are needed.
type prefetchState struct {
	schedule    schedule
	singleEpoch bool // whether the sampling order has only one epoch, so chunks are not reused

	hasServedStep    bool       // whether any step has received its chunks yet
	prefetchPaused   bool       // set after an epoch without evictions, until a chunk is missed or closed
	maxChunksPerStep int        // largest number of chunks requested by one step
	prefetched       []chunkUse // prefetched chunks whose step has not been reached

	noSpaceSince time.Time // when prefetching first ran out of space in this step; zero if it has not
	noSpaceStep  position  // step at which noSpaceSince was set

	// If the sampling order is unknown, the manager tries to detect sequential access.
	scanNext   int // chunk that a sequential reader would need next
	scanStreak int // number of consecutive correct predictions
}

// follow implements storage.Table.Follow.
func (r *sharedState) follow(order order) error {
	needed, steps := r.workingSet(order(0, 0))
	budget := r.Account.Budget(needed)
	if needed > budget.Bytes && r.combined.Load() == nil && !r.AnyOrder {
		var total int64
		for _, chunk := range r.Chunks {
			total += chunk.Bytes
		}
		problem := fmt.Sprintf("shards: dataset %s is about %s when decoded; the cache is limited to %v, but %d steps require %s",
			r.Name, disk.FormatSize(total), budget, steps, disk.FormatSize(needed))
		return &footprint.CacheTooSmallError{Problem: problem, Advice: r.smallCacheAdvice()}
	}
	singleEpoch := true
	for range order(1, 0) {
		singleEpoch = false
		break
	}
	return r.call(func(m *manager) {
		m.schedule.close()
		m.schedule = schedule{order: order, chunksOf: r.visitChunks}
		m.progress.reset()
		m.singleEpoch = singleEpoch
		m.prefetchPaused = false
		m.prefetched = nil
		m.victims = nil
		m.reportRelease.Store(singleEpoch)
	})
}

// workingSet returns the peak total size of the chunks in use during the first few steps of epoch, and the number of
// steps examined. A chunk is in use from the first read of one of its rows until all of them have been read.
func (r *sharedState) workingSet(epoch iter.Seq[batch.Step]) (peakBytes int64, steps int) {
	var begun, finished int64
	rowsRead := map[int]int{}
	countRow := func(i int) {
		rowsRead[i]++
		if rowsRead[i] == 1 {
			begun += r.Chunks[i].Bytes
		}
		if rowsRead[i] == r.Chunks[i].Rows {
			finished += r.Chunks[i].Bytes
		}
	}
	for step := range epoch {
		finishedBefore := finished
		for row := range slices.Chunk(step.Samples, 1) {
			r.visitChunks(row, countRow)
		}
		peakBytes = max(peakBytes, begun-finishedBefore)
		steps++
		if steps == maxInFlight {
			break
		}
	}
	return peakBytes, steps
}

// advance moves the schedule to the step that the readers have reached.
func (m *manager) advance() {
	s := &m.schedule
	at, lag, started := m.progress.get()
	if s.order == nil || !started {
		return
	}
	if s.hasStarted() && at.epoch != s.pos.epoch {
		// Looking ahead computes the sampling order a second time, which is noticeable when rows are small. After an
		// epoch without evictions, all chunks are probably still open.
		m.prefetchPaused = m.closeCount == 0
		m.closeCount = 0
		m.victims = nil
	}
	s.lag = lag
	if jumped := s.moveTo(at); jumped {
		m.prefetched = nil
		m.victims = nil
	}
	m.prefetched = slices.DeleteFunc(m.prefetched, func(n chunkUse) bool { return n.step <= s.current })
}

// recordMiss updates the prefetch heuristics after a cache miss. chunks lists all chunks that the blocked step needs.
func (m *manager) recordMiss(chunks []int) {
	m.advance()
	m.prefetchPaused = false
	m.maxChunksPerStep = max(m.maxChunksPerStep, len(chunks))
	last := slices.Max(chunks)
	if last >= m.scanNext && last <= m.scanNext+m.scanStreak {
		m.scanNext = last + 1
		m.scanStreak = min(m.scanStreak+1, m.Workers+2)
	} else if !m.isPresent(last) {
		m.scanNext = last + 1
		m.scanStreak = 0
	}
}

// prefetch starts loading the chunks that are needed next, and sets the step at which readers should wake the manager
// again. It returns false if it could not get cache space.
func (m *manager) prefetch() (hadSpace bool) {
	s := &m.schedule
	switch {
	case !m.hasServedStep:
		return true
	case s.order == nil:
		m.progress.setWakeAt(position{0, never})
		m.prefetchSequential()
		return true
	case !s.hasStarted() || m.prefetchPaused || m.allOpen():
		m.progress.setWakeAt(position{s.pos.epoch, never})
		return true
	}
	hadSpace = m.prefetchSchedule()
	steps := s.horizon() / 8
	if !hadSpace {
		steps = 1
	} else if len(m.prefetched) > 0 {
		steps = min(steps, m.prefetched[0].step-s.current)
	}
	m.progress.setWakeAt(position{s.pos.epoch, s.pos.index + steps})
	return hadSpace
}

// recordPrefetch tracks how long prefetching has been out of cache space during the current step. hadSpace is the
// result of prefetch.
func (m *manager) recordPrefetch(hadSpace bool) {
	if hadSpace {
		m.noSpaceSince = time.Time{}
	} else if m.noSpaceSince.IsZero() || m.noSpaceStep != m.schedule.pos {
		m.noSpaceSince = time.Now()
		m.noSpaceStep = m.schedule.pos
	}
}

// shouldRetryPrefetch reports whether a prefetch that ran out of cache space should keep asking for it. Retries stop
// if the training loop does not advance for prefetchRetryPeriod.
func (m *manager) shouldRetryPrefetch() bool {
	return !m.noSpaceSince.IsZero() && time.Since(m.noSpaceSince) < prefetchRetryPeriod
}

// prefetchSchedule prefetches chunks in the order in which they are needed. It loads enough to keep this table's
// share of the workers busy, or to supply all chunks of one step. It returns false if it could not get cache space.
func (m *manager) prefetchSchedule() (hadSpace bool) {
	workers := m.Workers / int(m.Pipeline.activeTables.Load())
	for m.jobs < m.Workers && len(m.prefetched) < max(1, workers, m.maxChunksPerStep) {
		n, ok := m.schedule.nextMissing(m.isPresentOrFailed)
		if !ok || !m.tryAcquirePrefetchSlot(len(m.prefetched), n.chunk) {
			break
		}
		if !m.startPrefetch(n.chunk, cachedir.Ahead, n.step) {
			return false
		}
		m.prefetched = append(m.prefetched, n)
	}
	return true
}

// prefetchSequential loads the next chunks if the table is being read sequentially. It never evicts an open chunk to
// make space.
func (m *manager) prefetchSequential() {
	for n := 0; n < m.scanStreak-2 && m.scanNext+n < len(m.Chunks) && m.jobs < m.Workers; n++ {
		i := m.scanNext + n
		if m.isPresentOrFailed(i) {
			continue
		}
		if !m.tryAcquirePrefetchSlot(n, i) {
			return
		}
		if !m.startPrefetch(i, cachedir.Idle, keepAll) {
			m.scanStreak = 0
			return
		}
	}
}

func (m *manager) isPresentOrFailed(i int) bool { return m.isPresent(i) || m.failed[i] }

// tryAcquirePrefetchSlot tries to acquire a concurrency slot for prefetching chunk i. numPrefetched is the number of
// chunks already prefetched but not yet used. Prefetched chunks may occupy at most half of this table's share of the
// cache.
func (m *manager) tryAcquirePrefetchSlot(numPrefetched, i int) bool {
	if m.Process.mappings.Load() > m.MaxMappings() {
		return false
	}
	if numPrefetched > 0 {
		budget := 2 * int64(numPrefetched+1) * m.estimateSize(i) * int64(1+m.Account.Demand().Active)
		if budget > m.Account.Budget(budget).Bytes {
			return false
		}
	}
	return m.Pipeline.tryAcquireSlot(m, forPrefetch)
}

// startPrefetch reserves cache space for chunk i, and starts loading it. The caller must hold a concurrency slot. If
// there is not enough space, or another table needs space more urgently, startPrefetch releases the slot and returns
// false.
func (m *manager) startPrefetch(i int, urgency cachedir.Urgency, keepUntil int) bool {
	// Reserving a chunk that is still on disk always succeeds. So a prefetch must yield to a more urgent request.
	// Otherwise ranks that share a chunk would take turns to evict and prefetch it, and it would never be deleted for the
	// table that needs its space.
	mustYield := m.Account.Demand().Urgency > urgency
	if mustYield {
		m.Account.Withdraw() // a canceled reader may have left its request for space
	}
	if mustYield || !m.reserve([]int{i}, urgency, keepUntil) {
		m.Pipeline.releaseSlot(m, forPrefetch)
		return false
	}
	m.loading[i] = nil
	m.load(i, forPrefetch)
	return true
}

// lastPrefetchedStep returns the latest step that may currently be in flight, or for which a chunk has been
// prefetched.
func (m *manager) lastPrefetchedStep() int {
	step := m.schedule.lastInFlight()
	for _, n := range m.prefetched {
		step = max(step, n.step)
	}
	return step
}
