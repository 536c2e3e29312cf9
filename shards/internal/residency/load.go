package residency

import (
	"errors"
	"syscall"
)

// estimate returns about how many bytes a chunk takes on disk. The size of a compressed file says
// little about that, so it learns from the chunks that were loaded.
func (r *readers) estimate(i int) int64 {
	return int64(float64(r.Chunks[i].Bytes+1) * float64(max(1, r.measured.Load())) / float64(max(1, r.estimated.Load())))
}

// loadQueued starts to load queued chunks while there are free workers.
func (m *manager) loadQueued() {
	for ; len(m.queue) > 0; m.queue = m.queue[1:] {
		i := m.queue[0]
		if len(m.loading[i]) == 0 { // its readers have left
			delete(m.loading, i)
			m.Account.Settle(m.Chunks[i].Dir, 0, false)
			continue
		}
		if m.jobs >= m.Workers || !m.Pipeline.takeTurn(m, forReader) {
			return
		}
		m.load(i, forReader)
	}
}

// load starts to load a chunk. The caller has reserved its room, and has called Pipeline.takeTurn. When
// the load ends, the manager answers the readers that wait for the chunk.
func (m *manager) load(i int, why purpose) {
	var (
		estimate = m.estimate(i)
		chunk    openChunk
		over     bool
		err      error
	)
	job := func() {
		defer m.Pipeline.endTurn(m, why)
		chunk.Mapping, err = m.Store.Load(m.ctx, i, estimate)
		chunk.size = m.Store.Size(i)
		chunk.decoded, over = m.Account.Settle(m.Chunks[i].Dir, chunk.size, err == nil)
	}
	m.start(job, func() {
		waiting := m.loading[i]
		delete(m.loading, i)
		if errors.Is(err, ErrRoomLost) {
			for _, r := range waiting {
				m.unadmit(r)
			}
			return
		}
		m.overBudget = m.overBudget || over
		if m.overBudget {
			m.reportRelease.Store(true) // before any reader has the chunk
		}
		if err == nil {
			m.publish(i, &chunk)
		} else {
			m.failed[i] = true
		}
		if errors.Is(err, syscall.ENOSPC) {
			m.evict(max(estimate, m.mappedBytes/8), keepNone)
		}
		for _, r := range waiting {
			r.missing--
			if r.missing == 0 || err != nil {
				m.answer(r, err)
			}
		}
	})
}

// publish lets readers take a chunk.
func (m *manager) publish(i int, chunk *openChunk) {
	chunk.serial = m.estimated.Add(m.Chunks[i].Bytes + 1)
	m.measured.Add(chunk.size)
	m.mappedBytes += chunk.Bytes
	m.open[i] = chunk
	delete(m.failed, i)
	m.rows.All[i].Table = chunk.Table
	m.prepare(chunk.Table, chunk.decoded, m.mappedBytes)
	m.refs[i].Add(isOpen)
	if m.Process.mappings.Add(chunk.Count) > m.sharedMappings() {
		m.Process.askForMappings()
	}
	m.mapWhole()
}

// unmap closes a chunk that readers can no longer take.
func (m *manager) unmap(i int) error {
	chunk := m.open[i]
	delete(m.open, i)
	m.mappedBytes -= chunk.Bytes
	m.Process.mappings.Add(-chunk.Count)
	return chunk.Close()
}

// mapWhole starts to map all chunks as one table, if all are open and are likely to stay.
func (m *manager) mapWhole() {
	staying := !m.singleEpoch && m.lastShortage.IsZero()
	if !m.allOpen() || !staying || 2*m.Process.mappings.Load() > m.MaxMappings() || m.whole.Load() != nil {
		return
	}
	var whole *Mapping
	var err error
	m.start(func() { whole, err = m.Store.MapAll() }, func() {
		if err != nil {
			return // the entry was just removed, or mappings are short; single chunks still work
		}
		if !m.allOpen() || !m.whole.CompareAndSwap(nil, whole) {
			_ = whole.Close() // nothing was written
		}
	})
}

// closeWhole makes readers use single chunks.
func (m *manager) closeWhole() {
	if whole := m.whole.Swap(nil); whole != nil {
		m.start(func() { _ = whole.Close() }, func() {}) // Close waits for readers
	}
}
