package residency

import (
	"cmp"
	"slices"
	"time"
)

// request asks the manager to load chunks for a blocked reader.
type request struct {
	chunks   []int
	step     *position // nil if the read is not part of a training step
	done     chan error
	admitted bool // whether space is reserved and references are held for all chunks
	missing  int  // number of chunks that are not open yet
}

func (r *request) readsStep() bool { return r.step != nil }

// enqueue adds a request. Earlier steps are served first.
func (m *manager) enqueue(r *request) {
	m.requests = append(m.requests, r)
	slices.SortStableFunc(m.requests, func(a, b *request) int {
		var first position
		return cmp.Or(a.step, &first).compare(*cmp.Or(b.step, &first))
	})
	if r.step != nil {
		m.recordMiss(r.chunks)
	}
}

// admit reserves cache space for the pending requests in order, and queues their chunks for loading. It returns false
// if a request has to wait for space. A waiting request holds no chunk references, so ranks cannot deadlock.
func (m *manager) admit() bool {
	for _, r := range slices.Clone(m.requests) {
		if r.admitted {
			continue
		}
		first := m.requests[0]
		isLaterStep := r != first && r.readsStep() && first.readsStep()
		if !m.hasServedStep && isLaterStep {
			continue // give the first batch all of the network bandwidth
		}
		absent := slices.DeleteFunc(slices.Clone(r.chunks), m.isPresent)
		m.addRefs(r.chunks, 1) // keep the request's open chunks from being evicted to make space
		if len(absent) > 0 && !m.reserveForReader(absent, len(r.chunks)) {
			m.addRefs(r.chunks, -1)
			return false
		}
		r.admitted = true
		m.queue = append(m.queue, absent...)
		for _, i := range r.chunks {
			if m.open[i] == nil {
				m.loading[i] = append(m.loading[i], r)
				r.missing++
			}
		}
		if r.missing == 0 {
			m.reply(r, nil)
		}
	}
	m.waitingSince = time.Time{}
	return true
}

// isPresent reports whether chunk i is open or being loaded.
func (m *manager) isPresent(i int) bool {
	_, loading := m.loading[i]
	return loading || m.open[i] != nil
}

// reply completes request r with err, which unblocks its reader. If err is nil, the reader keeps the chunk
// references.
func (m *manager) reply(r *request, err error) {
	if err != nil {
		m.abandon(r)
	} else {
		m.requests = removeRequest(m.requests, r)
		if r.readsStep() && !m.hasServedStep {
			m.hasServedStep = true
			m.Pipeline.activeTables.Add(1)
		}
	}
	r.done <- err
}

// abandon cancels request r and drops its chunk references, even if the manager has already replied. Loads that have
// started continue.
func (m *manager) abandon(r *request) {
	m.requests = removeRequest(m.requests, r)
	m.revokeAdmission(r)
}

// revokeAdmission drops the chunk references held by r and removes r from the chunks' wait lists, so that admit has
// to process it again.
func (m *manager) revokeAdmission(r *request) {
	if !r.admitted {
		return
	}
	r.admitted = false
	r.missing = 0
	m.addRefs(r.chunks, -1)
	for _, i := range r.chunks {
		if waiting, ok := m.loading[i]; ok {
			m.loading[i] = removeRequest(waiting, r)
		}
	}
}

func removeRequest(requests []*request, r *request) []*request {
	return slices.DeleteFunc(requests, func(other *request) bool { return other == r })
}
