package bench

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/measuring"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline"
)

// A trial holds the measurements from one timed run of a subject, with one worker count and prefetch depth.
type trial struct {
	setting        loader.Config
	maxWorkers     int           // Options.MaxWorkers, or 0 for no limit
	stepTime       time.Duration // duration of one simulated training step
	stats          pipeline.Stats
	cpu            cpuUsage
	elapsed        time.Duration
	targetStepTime time.Duration // total intended duration of the simulated training steps
	actualStepTime time.Duration // total actual duration of the simulated training steps
	batches        int
	waits          []float64 // wait for each batch, in nanoseconds; randomly sampled in long runs
	peakMemory     int64
}

// newTrial returns an empty trial for the setting with which p was opened.
func (m *measurement[T]) newTrial(p subject[T]) trial {
	setting := p.Prefetch()
	setting.AutoWorkers = p.LoaderConfig().AutoWorkers
	return trial{setting: setting, maxWorkers: m.adviceLimit, stepTime: m.StepTime}
}

func (t *trial) rate() float64 { return float64(t.stats.Samples) / t.elapsed.Seconds() }

// addWait counts one batch and records the time spent waiting for it. It uses reservoir sampling, so that the stored
// wait times do not inflate the measured memory usage.
func (t *trial) addWait(wait time.Duration) {
	const maxSamples = 20_000
	t.batches++
	if len(t.waits) < maxSamples {
		t.waits = append(t.waits, float64(wait))
		return
	}
	i := rand.IntN(t.batches)
	if i < maxSamples {
		t.waits[i] = float64(wait)
	}
}

// simulateStep simulates a training step by sleeping for t.stepTime, or until ctx is canceled. Timers fire late,
// especially when the CPUs are busy, so later steps sleep less to compensate.
func (t *trial) simulateStep(ctx context.Context) {
	t.targetStepTime += t.stepTime
	if t.targetStepTime <= t.actualStepTime {
		return
	}
	began := time.Now()
	select {
	case <-time.After(t.targetStepTime - t.actualStepTime):
	case <-ctx.Done():
	}
	t.actualStepTime += time.Since(began)
}

// readFirstEpoch opens the dataset and reads as much of the first epoch as time allows. It updates the report even if
// reading fails.
func (m *measurement[T]) readFirstEpoch(ctx context.Context) (t trial, err error) {
	peak := watchMemory()
	began, cpuBefore := time.Now(), pace.CPUTime()
	p, err := m.open(ctx, loader.Config{})
	if err != nil {
		peak()
		return t, err
	}
	t = m.newTrial(p)
	m.tuning = p.LoaderConfig()
	m.update(func(r *Report) {
		m.hasStreams = p.HasStreams()
		r.FirstPass = summarizeTrials(t)
	})
	err = m.firstEpochLoop(ctx, p, &t, began)
	t.elapsed = time.Since(began)
	t.cpu = cpuUsage{pace.CPUTime() - cpuBefore, t.batches}
	t.peakMemory = peak()
	err = errors.Join(err, p.Close())
	t.stats = p.Stats()                     // read after Close, because background work is counted when it finishes
	t.stats.Wait = t.elapsed - t.stats.Work // includes opening the dataset, and any interrupted wait
	if t.setting.AutoWorkers {
		t.setting = tunedSetting(t.setting, t.stats.Pace)
	}
	m.nextStep = t.batches + max(0, t.setting.Prefetch)
	isComplete := err == nil && p.stepsUpTo(t.batches+1) == t.batches
	m.update(func(r *Report) {
		m.isWarm = isComplete
		r.FirstPass = summarizeTrials(t)
		// Opening and prefetching inflate the first epoch's CPU time, so its advice must not name a number of cores.
		r.FirstPass.Stats.Pace = pace.WithCoresNeeded(r.FirstPass.Stats.Pace, 0)
		r.Best = r.FirstPass
	})
	return t, err
}

// firstEpochLoop consumes the batches of epoch 0 and records their timing in t. It stops early when the time allotted
// to the first epoch expires, unless downloading is the bottleneck and the dataset has no streams. began is the time
// at which opening the dataset started.
func (m *measurement[T]) firstEpochLoop(ctx context.Context, p subject[T], t *trial, began time.Time) error {
	var end time.Time
	var startupStats pipeline.Stats
	requestedAt := time.Now()
	for _, err := range p.Epoch(ctx, 0, 0) {
		if err != nil {
			return err
		}
		now := time.Now()
		t.addWait(now.Sub(requestedAt))
		if t.batches == 1 {
			end = now.Add(m.Time / firstEpochDivisor)
			t.elapsed = max(1, now.Sub(began))
			t.stats = p.Stats()
			m.update(func(r *Report) { // publish now, in case the loop hangs
				r.FirstBatch = t.elapsed
				r.FirstPass = summarizeTrials(*t)
				r.Best = r.FirstPass
			})
		}
		if t.batches <= t.setting.Workers { // these batches have all waited for the first files
			startupStats = p.Stats()
		}
		t.simulateStep(ctx)
		if now.After(end) {
			// Keep reading while downloads are the bottleneck: files arrive in bursts, so short trials would be
			// meaningless.
			stage, _ := addStats(p.Stats(), startupStats, -1).Bottleneck()
			if stage != "download" || m.hasStreams { // streams do not fill the cache
				break
			}
		}
		requestedAt = time.Now()
	}
	if t.batches == 0 {
		return errors.New("bench: the epoch has no batches: the dataset is empty or has too few samples for one step")
	}
	return nil
}

// runTrial opens the subject with the given setting, measures it for a fraction of the time limit, and closes it.
// Each batch is held for stepTime.
func (m *measurement[T]) runTrial(ctx context.Context, setting loader.Config, stepTime time.Duration) (t trial, err error) {
	peak := watchMemory()
	defer func() { t.peakMemory = peak() }()
	p, err := m.open(ctx, setting)
	if err != nil {
		return t, err
	}
	defer func() { err = errors.Join(err, p.Close()) }()
	t = m.newTrial(p)
	t.stepTime = stepTime
	if t.setting.Workers != setting.Workers || t.setting.Prefetch != setting.Prefetch {
		return t, errors.New("bench: the pipeline was not opened with the requested Config.Workers and Config.Prefetch; " +
			"the callback that opens the pipeline must not change these settings")
	}
	if m.hasStreams {
		err = m.readStream(ctx, p, &t)
	} else {
		err = m.read(ctx, p, &t)
	}
	return t, err
}

var errNoMoreBatches = errors.New("bench: a trial ran out of batches; the data must be the same in every trial, and no epoch may be empty")

// read runs one timed trial on a non-streaming subject, and stores the results in t. Timing starts once the workers
// have warmed up and the batches prefetched in the meantime have been consumed. Workers tend to deliver their batches
// together, so the trial measures a whole number of batches per worker where possible.
func (m *measurement[T]) read(ctx context.Context, p subject[T], t *trial) error {
	var fetched atomic.Int64
	fetch := func(ctx context.Context, step batch.Step) (T, error) {
		defer fetched.Add(1)
		return p.Read(ctx, step)
	}
	batches := loader.New(p.Plan(), fetch, t.setting)
	inFlight := max(0, t.setting.Prefetch) + 1
	group := min(t.setting.Workers, inFlight)
	duration := m.Time / trialDivisor
	steps := max(1, p.stepsUpTo(m.nextStep+1))

	var began, requestedAt time.Time
	var before pipeline.Stats
	var cpuBefore cpuUsage
	received := 0
	for _, err := range batches.Epochs(ctx, m.nextStep/steps, m.nextStep%steps, math.MaxInt) {
		if err != nil {
			return err
		}
		now := time.Now()
		received++
		if began.IsZero() {
			ready := int(fetched.Load()) - received
			drained := ready < group || received > 4*inFlight // The backlog never drains if the workers outpace even an empty loop.
			if received <= group || !drained {
				continue
			}
			began = now
			before = p.statsWith(batches)
			cpuBefore = cpuUsage{pace.CPUTime(), int(fetched.Load())}
		} else {
			t.addWait(now.Sub(requestedAt))
			t.elapsed = now.Sub(began)
		}
		wholeGroups := t.batches%group == 0 || t.targetStepTime > 2*duration // with long steps, whole groups would take too long
		if t.elapsed > duration && wholeGroups {
			t.stats = addStats(p.statsWith(batches), before, -1)
			// The workers may have filled the prefetch queue meanwhile, so count the batches that they have fetched.
			t.cpu = cpuUsage{pace.CPUTime() - cpuBefore.time, int(fetched.Load()) - cpuBefore.batches}
			m.nextStep += received + inFlight // skip the prefetched rows too, because they are now cached
			return nil
		}
		t.simulateStep(ctx)
		requestedAt = time.Now()
	}
	return errNoMoreBatches
}

// summarizeTrials combines the results of trials that used the same setting into one Speed.
func summarizeTrials(trials ...trial) Speed {
	setting := trials[0].setting
	s := Speed{Workers: setting.Workers, Prefetch: setting.Prefetch, AutoWorkers: setting.AutoWorkers}
	var elapsed, stepTime time.Duration
	var waits []float64
	var cpu cpuUsage
	for _, t := range trials {
		s.Stats = addStats(t.stats, s.Stats, 1)
		s.PeakMemory = max(s.PeakMemory, t.peakMemory)
		cpu = cpuUsage{cpu.time + t.cpu.time, cpu.batches + t.cpu.batches}
		elapsed += t.elapsed
		stepTime += min(t.actualStepTime, t.targetStepTime)
		waits = append(waits, t.waits...)
	}
	s.Stats.Pace = pace.WithWorkerLimit(s.Stats.Pace, trials[0].maxWorkers)
	if len(waits) == 0 || elapsed == 0 {
		return s
	}
	s.SamplesPerSecond = float64(s.Stats.Samples) / elapsed.Seconds()
	s.BytesPerSecond = float64(s.Stats.Bytes) / elapsed.Seconds()
	s.MedianWait = time.Duration(measuring.Median(waits))
	s.P99Wait = time.Duration(measuring.Quantile(waits, 0.99))
	s.Busy = float64(stepTime) / float64(max(1, stepTime+s.Stats.Wait)) // Dividing by elapsed would count timer delays as idle time.
	s.setCPU(cpu, trials[0].stepTime)
	return s
}

// addStats returns a+b if sign is 1, and a-b if it is -1.
func addStats(a, b pipeline.Stats, sign int) pipeline.Stats {
	ready := a.Ready*float64(a.Steps) + b.Ready*float64(sign*b.Steps)
	a.Steps += sign * b.Steps
	a.Samples += sign * b.Samples
	a.Bytes += int64(sign) * b.Bytes
	a.Ready = ready / float64(max(1, a.Steps))
	factor := time.Duration(sign)
	a.Fetch += factor * b.Fetch
	a.Idle += factor * b.Idle
	a.Wait += factor * b.Wait
	a.Work += factor * b.Work
	a.Download += factor * b.Download
	a.Decode += factor * b.Decode
	a.Images += factor * b.Images
	a.Gather += factor * b.Gather
	a.Transform += factor * b.Transform
	a.Pace.Wait = a.WaitShare() // recomputed so that the advice reflects the combined steps
	a.Pace.Shortfall = max(0, a.Pace.Wait-float64(a.Idle)/float64(max(1, a.Fetch+a.Idle)))
	return a
}
