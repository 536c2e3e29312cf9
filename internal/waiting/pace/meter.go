package pace

import (
	"math"
	"runtime"
	"time"
)

// stepTimes accumulates timings over a number of training steps. wait is the time that the training loop waited for
// data, work is the time that it spent on the batches, and load is the time taken to produce the batches, divided by
// the number of workers.
type times struct {
	steps            int
	wait, work, need time.Duration
	shortfall        time.Duration // wait that would remain even with the deepest prefetch queue
	// cpu is the process's CPU time during the waits that were sampled, and sampledWait is the duration of those
	// waits. The training loop is blocked during a wait, so this CPU time is attributed to the workers.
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

// hasSpareCapacity reports whether the workers' idle time exceeded half of the time that the training loop waited for
// data.
func (t times) hasIdled() bool { return t.elapsed()-t.need > t.wait/2 }

// meter measures how long the training loop waits for data: at startup, at the start of each later iteration (gaps),
// and in all other steps.
type meter struct {
	started      bool
	start, gaps  time.Duration
	lead         time.Duration // how far ahead the workers would be with the deepest prefetch queue
	all          times         // totals, excluding the very first batch
	older, newer times         // two windows of recent steps, covering up to half of the run or one minute

	blocked   time.Time     // start of the current wait; zero if the training loop is not waiting
	cpuRead   time.Time     // time of the last CPU sample; at most cpuSampleInterval before blockedSince
	cpuBefore time.Duration // the process's CPU time at cpuSampledAt

	awaitsSource bool      // whether the current wait is for a Mapper's input rather than for the workers
	itemArrived  time.Time // when the Mapper's input last ended a wait by yielding an item
}

// cpuSampleInterval is the minimum interval between readings of the CPU time, since a reading takes longer than
// loading a fast batch.
const briefly = 500 * time.Microsecond

func (m *meter) record(step times, first bool, workers int) {
	if !m.started {
		m.started = true
		m.start = step.wait
		return
	}
	m.all.add(step)
	if m.all.steps == 2*workers { // two steps per worker have passed since markStale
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

// markStale marks the measurements so far as outdated, because workers have been added. They still count as recent
// until two new steps per worker have been recorded.
func (m *meter) outdate() {
	m.older.add(m.newer)
	m.newer, m.all, m.gaps = times{}, times{}, 0
}

// currentWait returns the timings of the wait that is in progress. It returns zero if the training loop is not
// waiting, or has only just begun to.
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

// usedCores returns the average number of cores that the workers used while the training loop waited. If too little
// of the wait was sampled, it returns +Inf, so that the workers count as CPU-bound.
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

// Block records that a training loop started waiting for a batch at the given time.
func (p *Pacer) Block(began time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := &p.meter
	if !m.blocked.IsZero() { // another loop is already waiting
		return
	}
	m.blocked = began
	if m.blocked.Sub(m.cpuRead) > briefly {
		m.cpuRead = m.blocked
		m.cpuBefore = CPUTime()
	}
}

// Unblock ends the wait started by Block. If hasBatch is false, it also records the wait's duration, which is
// otherwise left to Record.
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

// Report returns the current number of workers, the prefetch depth, and the measured wait times.
func (p *Pacer) Report() Report {
	slowdown := contention() // reads files, so call it before taking the lock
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
