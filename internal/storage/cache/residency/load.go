package residency

import (
	"errors"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// estimateSize estimates the size of chunk i on disk. Compressed source files are a poor guide, so it scales the
// initial estimate by the ratio of actual to estimated size for the chunks loaded so far.
func (r *sharedState) estimateSize(i int) int64 {
	return int64(float64(r.Chunks[i].Bytes+1) * float64(max(1, r.actualBytes.Load())) / float64(max(1, r.estimatedBytes.Load())))
}

// loadQueued starts loading queued chunks until the concurrency limit is reached.
func (m *manager) loadQueued() {
	for ; len(m.queue) > 0; m.queue = m.queue[1:] {
		i := m.queue[0]
		if len(m.loading[i]) == 0 { // no reader is waiting for the chunk any more
			delete(m.loading, i)
			m.Account.Settle(m.Chunks[i].Dir, 0, false)
			continue
		}
		if m.jobs >= m.Workers || !m.Pipeline.tryAcquireSlot(m, forReader) {
			return
		}
		m.load(i, forReader)
	}
}

// load starts loading chunk i in the background. The caller must have reserved its disk space and acquired a slot
// with Pipeline.tryAcquireSlot. When the load finishes, the manager replies to the readers waiting for the chunk.
func (m *manager) load(i int, purpose loadPurpose) {
	var (
		estimate   = m.estimateSize(i)
		chunk      openChunk
		overBudget bool
		err        error
	)
	job := func() {
		defer m.Pipeline.releaseSlot(m, purpose)
		chunk.Mapping, err = m.Store.Load(m.ctx, i, estimate)
		chunk.size = m.Store.Size(i)
		chunk.decoded, overBudget = m.Account.Settle(m.Chunks[i].Dir, chunk.size, err == nil)
	}
	m.startJob(job, func() {
		waiting := m.loading[i]
		delete(m.loading, i)
		if errors.Is(err, ErrReservationLost) {
			for _, r := range waiting {
				m.revokeAdmission(r)
			}
			return
		}
		m.overBudget = m.overBudget || overBudget
		if m.overBudget {
			m.reportRelease.Store(true) // must be set before any reader acquires the chunk
		}
		if err == nil {
			m.publish(i, &chunk)
		} else {
			m.failed[i] = true
		}
		if fault.Is(err, syscall.ENOSPC) {
			m.evict(max(estimate, m.mappedBytes/8), keepNone)
		}
		for _, r := range waiting {
			r.missing--
			if r.missing == 0 || err != nil {
				m.reply(r, err)
			}
		}
	})
}

// publish makes the newly loaded chunk i available to readers.
func (m *manager) publish(i int, chunk *openChunk) {
	chunk.serial = m.estimatedBytes.Add(m.Chunks[i].Bytes + 1)
	m.actualBytes.Add(chunk.size)
	m.mappedBytes += chunk.Bytes
	m.open[i] = chunk
	delete(m.failed, i)
	m.rows.All[i].Table = chunk.Table
	m.prepare(chunk.Table, chunk.decoded, m.mappedBytes)
	m.refs[i].Add(openFlag)
	if m.Process.mappings.Add(chunk.Count) > m.softMappingLimit() {
		m.Process.reclaimMappings()
	}
	m.maybeMapCombined()
}

// unmap closes the memory mapping of chunk i. The chunk must already be unavailable to readers.
func (m *manager) unmap(i int) error {
	chunk := m.open[i]
	delete(m.open, i)
	m.mappedBytes -= chunk.Bytes
	m.Process.mappings.Add(-chunk.Count)
	return chunk.Close()
}

// maybeMapCombined starts mapping all chunks as a single table in the background, if they are all open and unlikely
// to be evicted.
func (m *manager) maybeMapCombined() {
	expectsEviction := m.singleEpoch || !m.lastShortage.IsZero()
	if !m.allOpen() || expectsEviction {
		return
	}
	mayExceedLimit := 2*m.Process.mappings.Load() > m.MaxMappings()
	if mayExceedLimit || m.combined.Load() != nil {
		return
	}
	var whole *Mapping
	var err error
	m.startJob(func() { whole, err = m.Store.MapAll() }, func() {
		if err != nil {
			return // the entry was just deleted, or too few mappings are left; the individual chunks still work
		}
		if !m.allOpen() || !m.combined.CompareAndSwap(nil, whole) {
			_ = whole.Close() // safe to ignore: nothing was written
		}
	})
}

// closeCombined closes the combined mapping of all chunks, if any, so that readers fall back to the individual
// chunks.
func (m *manager) closeCombined() {
	if whole := m.combined.Swap(nil); whole != nil {
		m.startJob(func() { _ = whole.Close() }, func() {}) // Close waits for readers
	}
}
