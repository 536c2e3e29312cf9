package pace

import (
	"math"
	"runtime"
	"time"
)

// times has the sums of some steps.
type times struct {
	steps            int
	wait, work, need time.Duration
	shortfall        time.Duration // see Report
	// cpu is the CPU time of the process during some of the waits, which lasted for watched. The loop
	// doesn't compute then, so it belongs to the workers.
	cpu, watched time.Duration
}

func (t *times) add(more times) {
	t.steps += more.steps
	t.wait += more.wait
	t.work += more.work
	t.need += more.need
	t.shortfall += more.shortfall
	t.cpu += more.cpu
	t.watched += more.watched
}

func (t times) elapsed() time.Duration { return t.wait + t.work }

func (t times) share(part time.Duration) float64 { return float64(part) / float64(max(1, t.elapsed())) }

func (t times) needOfStep() time.Duration { return t.need / time.Duration(max(1, t.steps)) }

func (t times) workOfStep() time.Duration { return t.work / time.Duration(max(1, t.steps)) }

// hasIdled reports whether the time that the workers had to spare would have covered half of the wait.
func (t times) hasIdled() bool { return t.elapsed()-t.need > t.wait/2 }

// meter divides the wait into the start, the gaps between loops, and the other steps.
type meter struct {
	started      bool
	start, gaps  time.Duration
	lead         time.Duration // that the workers would have over the loop, with the deepest queue
	all          times         // after the start
	older, newer times         // the recent steps: up to half of the run, or a minute

	blocked   time.Time     // since when a loop has been waiting, if one is
	cpuRead   time.Time     // at most briefly before that
	cpuBefore time.Duration // of the process, at cpuRead

	awaitsSource bool      // whether the loop is waiting for the source of a Mapper
	itemArrived  time.Time // when the last such wait ended with an item
}

// briefly is the least time between two looks at the CPU time, which take longer than a quick batch.
const briefly = 500 * time.Microsecond

func (m *meter) record(step times, first bool, workers int) {
	if !m.started {
		m.started = true
		m.start = step.wait
		return
	}
	m.all.add(step)
	if m.all.steps == 2*workers { // two rounds since outdate
		m.older = times{}
	}
	if first {
		m.gaps += step.wait
		return
	}
	m.lead += step.work - step.need
	step.shortfall = max(0, -m.lead)
	m.lead = min(max(0, m.lead), m.all.workOfStep()*time.Duration(MostAhead*workers))
	length := min(max(time.Second, m.all.elapsed()/4), 30*time.Second)
	if m.newer.steps >= max(64, 2*workers) && m.newer.elapsed() > length {
		m.older, m.newer = m.newer, times{}
	}
	m.newer.add(step)
}

// outdate notes that the steps so far had fewer workers. They count as recent only until two rounds of new ones are there.
func (m *meter) outdate() {
	m.older.add(m.newer)
	m.newer, m.all, m.gaps = times{}, times{}, 0
}

// stall returns the wait that hasn't ended yet.
func (m *meter) stall() times {
	if m.blocked.IsZero() {
		return times{}
	}
	lasted := time.Since(m.blocked)
	if lasted < briefly {
		return times{}
	}
	t := times{wait: lasted, shortfall: lasted, watched: time.Since(m.cpuRead), cpu: CPUTime() - m.cpuBefore}
	if !m.awaitsSource {
		t.need = min(lasted, time.Since(m.itemArrived))
	}
	return t
}

func (m *meter) recent() times {
	t := m.stall()
	t.add(m.older)
	t.add(m.newer)
	return t
}

// usedCores returns how many cores the workers use. Waits that were too short to watch count as computing.
func (t times) usedCores() float64 {
	if t.watched <= t.wait/4 {
		return math.Inf(1)
	}
	return float64(t.cpu) / float64(t.watched)
}

// AwaitSource notes that the next wait is for the source of a Mapper, so it does not count toward Report.Fetch.
func (p *Pacer) AwaitSource() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.meter.awaitsSource = true
}

// ItemArrived notes that the source has yielded an item, so the rest of the wait counts toward Report.Fetch.
func (p *Pacer) ItemArrived() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.meter.awaitsSource = false
	p.meter.itemArrived = time.Now()
}

// Block notes that a loop begins a wait for a batch.
func (p *Pacer) Block(began time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := &p.meter
	if !m.blocked.IsZero() { // another loop waits too
		return
	}
	m.blocked = began
	if m.blocked.Sub(m.cpuRead) > briefly {
		m.cpuRead = m.blocked
		m.cpuBefore = CPUTime()
	}
}

// Unblock ends that wait. If no batch has come, the wait is recorded here.
func (p *Pacer) Unblock(hasBatch bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	t := p.meter.stall()
	if hasBatch {
		t = times{cpu: t.cpu, watched: t.watched}
	}
	p.meter.newer.add(t)
	p.meter.blocked = time.Time{}
	p.meter.awaitsSource = false
}

// Report returns the current workers and depth, and the measured waits.
func (p *Pacer) Report() Report {
	slowdown := contention() // it reads files, so the loop must not wait for it
	p.mu.Lock()
	defer p.mu.Unlock()
	m := &p.meter
	recent := m.recent()
	r := Report{Workers: p.Workers(), Prefetch: p.Depth(), Room: p.room(), Start: m.start, Stalled: m.stall().wait, Recent: recent.elapsed()}
	r.Gaps = m.all.share(m.gaps)
	r.Wait = recent.share(recent.wait)
	r.Shortfall = min(1, recent.share(recent.shortfall))
	r.Fetch = recent.needOfStep() * time.Duration(r.Workers)
	r.hidesDemand = slowdown == 0
	r.Computing = min(1, max(1, slowdown)*recent.usedCores()/float64(min(r.Workers, runtime.GOMAXPROCS(0))))
	return r
}
