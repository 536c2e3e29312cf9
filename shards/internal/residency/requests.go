package residency

import (
	"cmp"
	"slices"
	"time"
)

// request is a reader that waits for chunks.
type request struct {
	chunks   []int
	step     *position // nil if it reads no step
	done     chan error
	admitted bool // whether its chunks have room, and it has references to them
	missing  int  // how many of its chunks aren't open yet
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

// admit reserves room for the requests, in order. It returns false if one has to wait for room.
// That request holds no chunk meanwhile, so ranks can't deadlock.
func (m *manager) admit() bool {
	for _, r := range slices.Clone(m.requests) {
		if r.admitted {
			continue
		}
		if first := m.requests[0]; !m.served && r != first && r.step != nil && first.step != nil {
			continue // the first batch has the network to itself
		}
		absent := slices.DeleteFunc(slices.Clone(r.chunks), m.present)
		m.addRefs(r.chunks, 1) // so that making room doesn't evict the others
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
			m.answer(r, nil)
		}
	}
	m.waitingSince = time.Time{}
	return true
}

// present reports whether a chunk is open, or is being loaded.
func (m *manager) present(i int) bool {
	_, loading := m.loading[i]
	return loading || m.open[i] != nil
}

// answer ends the wait of a reader. If err is nil, the reader keeps its references.
func (m *manager) answer(r *request, err error) {
	if err != nil {
		m.abandon(r)
	} else {
		m.requests = without(m.requests, r)
		if r.readsStep() && !m.served {
			m.served = true
			m.Pipeline.reading.Add(1)
		}
	}
	r.done <- err
}

// abandon undoes a request, even if it was answered. Loads that have started go on.
func (m *manager) abandon(r *request) {
	m.requests = without(m.requests, r)
	m.unadmit(r)
}

// unadmit takes back the references of a request, so that it must be admitted again.
func (m *manager) unadmit(r *request) {
	if !r.admitted {
		return
	}
	r.admitted = false
	r.missing = 0
	m.addRefs(r.chunks, -1)
	for _, i := range r.chunks {
		if waiting, ok := m.loading[i]; ok {
			m.loading[i] = without(waiting, r)
		}
	}
}

func without(all []*request, r *request) []*request {
	return slices.DeleteFunc(all, func(other *request) bool { return other == r })
}
