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
type prefetching struct {
	schedule    schedule
	singleEpoch bool // whether the sampling order has only one epoch, so chunks are not reused

	served     bool   // whether any step has received its chunks yet
	paused     bool   // set after an epoch without evictions, until a chunk is missed or closed
	widestStep int    // largest number of chunks requested by one step
	prefetched []need // prefetched chunks whose step has not been reached

	refusedSince time.Time // when prefetching first ran out of space in this step; zero if it has not
	refusedAt    position  // step at which noSpaceSince was set

	// If the sampling order is unknown, the manager tries to detect sequential access.
	scanNext   int // chunk that a sequential reader would need next
	scanStreak int // number of consecutive correct predictions
}

// follow implements shards.Table.Follow.
func (r *readers) follow(order order) error {
	needed, steps := r.workingSet(order(0, 0))
	budget := r.Account.Budget(needed)
	if needed > budget.Bytes && r.whole.Load() == nil && !r.AnyOrder {
		var total int64
		for _, chunk := range r.Chunks {
			total += chunk.Bytes
		}
		problem := fmt.Sprintf("shards: dataset %s is about %s when decoded; the cache is limited to %v, but %d steps require %s",
			r.Name, disk.FormatSize(total), budget, steps, disk.FormatSize(needed))
		return &footprint.Refusal{Problem: problem, Advice: r.advice()}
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
		m.paused = false
		m.prefetched = nil
		m.victims = nil
		m.reportRelease.Store(singleEpoch)
	})
}

// workingSet returns the peak total size of the chunks in use during the first few steps of epoch, and the number of
// steps examined. A chunk is in use from the first read of one of its rows until all of them have been read.
func (r *readers) workingSet(epoch iter.Seq[batch.Step]) (most int64, steps int) {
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
		most = max(most, begun-finishedBefore)
		steps++
		if steps == inFlight {
			break
		}
	}
	return most, steps
}

// advance moves the schedule to the step that the readers have reached.
func (m *manager) advance() {
	s := &m.schedule
	at, lag, started := m.progress.get()
	if s.order == nil || !started {
		return
	}
	if s.started() && at.epoch != s.at.epoch {
		// Looking ahead computes the sampling order a second time, which is noticeable when rows are small. After an
		// epoch without evictions, all chunks are probably still open.
		m.paused = m.closed == 0
		m.closed = 0
		m.victims = nil
	}
	s.lag = lag
	if jumped := s.moveTo(at); jumped {
		m.prefetched = nil
		m.victims = nil
	}
	m.prefetched = slices.DeleteFunc(m.prefetched, func(n need) bool { return n.step <= s.now })
}

// recordMiss updates the prefetch heuristics after a cache miss. chunks lists all chunks that the blocked step needs.
func (m *manager) recordMiss(chunks []int) {
	m.advance()
	m.paused = false
	m.widestStep = max(m.widestStep, len(chunks))
	last := slices.Max(chunks)
	if last >= m.scanNext && last <= m.scanNext+m.scanStreak {
		m.scanNext = last + 1
		m.scanStreak = min(m.scanStreak+1, m.Workers+2)
	} else if !m.present(last) {
		m.scanNext = last + 1
		m.scanStreak = 0
	}
}

// prefetch starts loading the chunks that are needed next, and sets the step at which readers should wake the manager
// again. It returns false if it ran out of cache space.
func (m *manager) prefetch() (hadRoom bool) {
	s := &m.schedule
	switch {
	case !m.served:
		return true
	case s.order == nil:
		m.progress.setAlarm(position{0, never})
		m.prefetchScan()
		return true
	case !s.started() || m.paused || m.allOpen():
		m.progress.setAlarm(position{s.at.epoch, never})
		return true
	}
	hadRoom = m.prefetchSchedule()
	steps := s.horizon() / 8
	if !hadRoom {
		steps = 1
	} else if len(m.prefetched) > 0 {
		steps = min(steps, m.prefetched[0].step-s.now)
	}
	m.progress.setAlarm(position{s.at.epoch, s.at.index + steps})
	return hadRoom
}

// recordPrefetch tracks how long prefetching has been out of cache space during the current step. hadSpace is the
// result of prefetch.
func (m *manager) recordPrefetch(hadRoom bool) {
	if hadRoom {
		m.refusedSince = time.Time{}
	} else if m.refusedSince.IsZero() || m.refusedAt != m.schedule.at {
		m.refusedSince = time.Now()
		m.refusedAt = m.schedule.at
	}
}

// shouldRetryPrefetch reports whether a prefetch that ran out of cache space should keep asking for it. Retries stop
// if the training loop does not advance for prefetchRetryPeriod.
func (m *manager) retriesPrefetch() bool {
	return !m.refusedSince.IsZero() && time.Since(m.refusedSince) < quickPeriod
}

// prefetchSchedule prefetches chunks in the order in which they are needed. It loads enough to keep this table's
// share of the workers busy, or to supply all chunks of one step. It returns false if it ran out of cache space.
func (m *manager) prefetchSchedule() (hadRoom bool) {
	workers := m.Workers / int(m.Pipeline.reading.Load())
	for m.jobs < m.Workers && len(m.prefetched) < max(1, workers, m.widestStep) {
		n, ok := m.schedule.nextMissing(m.presentOrFailed)
		if !ok || !m.takeTurnAhead(len(m.prefetched), n.chunk) {
			break
		}
		if !m.loadAhead(n.chunk, cachedir.Ahead, n.step) {
			return false
		}
		m.prefetched = append(m.prefetched, n)
	}
	return true
}

// prefetchSequential loads the next chunks if the table is being read sequentially. It never evicts an open chunk to
// make space.
func (m *manager) prefetchScan() {
	for n := 0; n < m.scanStreak-2 && m.scanNext+n < len(m.Chunks) && m.jobs < m.Workers; n++ {
		i := m.scanNext + n
		if m.presentOrFailed(i) {
			continue
		}
		if !m.takeTurnAhead(n, i) {
			return
		}
		if !m.loadAhead(i, cachedir.Idle, keepAll) {
			m.scanStreak = 0
			return
		}
	}
}

func (m *manager) presentOrFailed(i int) bool { return m.present(i) || m.failed[i] }

// tryAcquirePrefetchSlot tries to acquire a concurrency slot for prefetching chunk i. numPrefetched is the number of
// chunks already prefetched but not yet used. Prefetched chunks may occupy at most half of this table's share of the
// cache.
func (m *manager) takeTurnAhead(n, i int) bool {
	if m.Process.mappings.Load() > m.MaxMappings() {
		return false
	}
	if n > 0 {
		budget := 2 * int64(n+1) * m.estimate(i) * int64(1+m.Account.Demand().Active)
		if budget > m.Account.Budget(budget).Bytes {
			return false
		}
	}
	return m.Pipeline.takeTurn(m, forPrefetch)
}

// startPrefetch reserves cache space for chunk i, and starts loading it. The caller must hold a concurrency slot. If
// there is not enough space, startPrefetch releases the slot and returns false.
func (m *manager) loadAhead(i int, urgency cachedir.Urgency, keep int) bool {
	if !m.reserve([]int{i}, urgency, keep) {
		m.Pipeline.endTurn(m, forPrefetch)
		return false
	}
	m.loading[i] = nil
	m.load(i, forPrefetch)
	return true
}

// lastPrefetchedStep returns the latest step that may currently be in flight, or for which a chunk has been
// prefetched.
func (m *manager) lastPrefetched() int {
	step := m.schedule.lastInFlight()
	for _, n := range m.prefetched {
		step = max(step, n.step)
	}
	return step
}
