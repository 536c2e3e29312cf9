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

// prefetching is the manager's state for loading chunks ahead.
type prefetching struct {
	schedule    schedule
	singleEpoch bool // whether the order has one epoch, so that no chunk is needed twice

	served     bool   // whether any step has got its chunks
	paused     bool   // whether the last epoch evicted nothing, and this one has missed nothing
	widestStep int    // the most chunks that a step has asked for
	prefetched []need // that aren't due yet

	refusedSince time.Time // when prefetching first found no room in this step; zero if it had room
	refusedAt    position  // that step

	// Without an order, the manager looks for a sequential scan.
	scanNext   int // the chunk that a scan needs next
	scanStreak int // how often that guess was right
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

// workingSet returns the most bytes that the first steps of an epoch need at a time, and the
// number of these steps. A chunk is needed from its first row to its last.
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
		// Looking ahead computes the order a second time, which slows down small rows. An epoch
		// without evictions has probably left all chunks open.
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

// recordMiss records that a step has to wait for some of its chunks.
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

// prefetch starts to load the chunks that are needed next, and sets the alarm for the next call.
// It returns false if a chunk has no room.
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

// recordPrefetch records the result of prefetch.
func (m *manager) recordPrefetch(hadRoom bool) {
	if hadRoom {
		m.refusedSince = time.Time{}
	} else if m.refusedSince.IsZero() || m.refusedAt != m.schedule.at {
		m.refusedSince = time.Now()
		m.refusedAt = m.schedule.at
	}
}

// retriesPrefetch reports whether a prefetch demands room. It stops doing so if the loop stands still.
func (m *manager) retriesPrefetch() bool {
	return !m.refusedSince.IsZero() && time.Since(m.refusedSince) < quickPeriod
}

// prefetchSchedule loads enough chunks to keep this table's share of the workers busy, or to
// replace all chunks of a step.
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

// prefetchScan loads the next chunks of a sequential scan. It evicts no open chunk for them.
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

// takeTurnAhead asks the pipeline for a turn to prefetch chunk i, while n prefetched chunks wait for
// their steps. All these together may take half of this table's share of the budget.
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

// loadAhead starts to prefetch a chunk that has a turn. It returns false if there is no room.
func (m *manager) loadAhead(i int, urgency cachedir.Urgency, keep int) bool {
	if !m.reserve([]int{i}, urgency, keep) {
		m.Pipeline.endTurn(m, forPrefetch)
		return false
	}
	m.loading[i] = nil
	m.load(i, forPrefetch)
	return true
}

// lastPrefetched returns the last step that is being read, or has a prefetched chunk.
func (m *manager) lastPrefetched() int {
	step := m.schedule.lastInFlight()
	for _, n := range m.prefetched {
		step = max(step, n.step)
	}
	return step
}
