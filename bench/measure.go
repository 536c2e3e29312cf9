package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline"
)

// Options configure [Measure] and [MeasureLoader]. The zero Options read as fast as possible.
type Options struct {
	// Time limits the duration of the whole measurement. 0 means 50 s. If the data loads quickly,
	// the measurement takes about a third of the limit, unless adding workers keeps improving throughput.
	Time time.Duration
	// StepTime simulates a training step on an accelerator: each batch is held for this long.
	StepTime time.Duration
	// MaxWorkers is the maximum number of workers to try, such as a database's connection limit. Setting
	// it also caps Config.Workers, disables Config.AutoWorkers, and keeps the advice of Speed.Stats.Bottleneck
	// within the limit. 0 means no limit.
	MaxWorkers int
	// Progress, if not nil, is called with a short description of each phase of the measurement.
	Progress func(doing string)
}

// Report is the result of [Measure] or [MeasureLoader].
type Report struct {
	// FirstBatch is the time from calling open to receiving the first batch, or 0 if no batch arrived.
	FirstBatch time.Duration
	// FirstPass is the speed of the first epoch, or of its beginning if the epoch is long. It includes opening
	// the dataset and filling the cache, so it is not comparable with Settings. It is unrelated to the
	// passes of a stream lane.
	FirstPass Speed
	// Settings contains the speed of each setting measured after FirstPass, starting with the one in the
	// Config passed to Measure. Some or all are missing if the time ran out.
	Settings []Speed
	// Best is the recommended setting: Settings[0], unless a different one was clearly faster, or kept up with
	// Options.StepTime just as well with fewer workers. If Settings is empty, Best is FirstPass.
	Best Speed
	// Note explains why settings are missing and what to do about it. It is empty otherwise.
	Note string
}

// Speed describes the performance of a pipeline or loader with one setting of workers and prefetch depth.
type Speed struct {
	Workers, Prefetch int // as in pipeline.Config and loader.Config
	// AutoWorkers reports whether Config.AutoWorkers was in effect. In FirstPass and Settings[0], Workers and Prefetch
	// are then the values that the tuning reached.
	AutoWorkers bool

	SamplesPerSecond float64 // throughput in samples, excluding padding
	BytesPerSecond   float64 // throughput in bytes of delivered batches
	// MedianWait and P99Wait are the median and the 99th percentile of the wait for a batch.
	MedianWait, P99Wait time.Duration
	// Busy is the fraction of time spent in the simulated training step (Options.StepTime), from 0 to 1.
	Busy float64
	// CPUPerSample is the CPU time that loading one sample takes. It excludes all waiting, whether for storage, for a
	// core or for the simulated step. It covers the whole process, so run nothing else in it during a measurement.
	CPUPerSample time.Duration
	// Cores is the number of cores that one rank's data loading needs to deliver a batch every Options.StepTime. It may
	// exceed this machine's cores, and includes none for the training loop. It is 0 without a StepTime.
	Cores float64
	// PeakMemory is the peak memory usage of the process in bytes, excluding memory-mapped files.
	PeakMemory int64
	// Stats covers the measured batches. Its Bottleneck method identifies the stage to improve.
	Stats pipeline.Stats
}

// Measure benchmarks a pipeline with the number of workers and the prefetch depth in cfg, and with a few
// other settings, and reports which is best. It calls open several times, each time with cfg adjusted to
// one setting, and closes the returned pipelines. You can pass the Open method of a pipeline.Dataset as open.
// For a plain loader.Loader, use [MeasureLoader].
//
// The first epoch warms up the caches. Measure then runs one trial for each setting, and repeats the trials
// in reverse order. Each trial continues where the previous one stopped, and consumes the prefetched batches
// before timing starts. A small dataset is read for many epochs. With a pipeline.Stream, each trial restarts
// from the first row, and must wait for the first rows of all stream lanes.
//
// If cfg.AutoWorkers is set and Options.MaxWorkers is not, Measure lets the pipeline tune its number of workers before
// the trials. They keep AutoWorkers, and start from the tuned number.
//
// Opening a bucketed dataset may read every row to measure its length, and each trial repeats that work. If the rows
// are slow to read, compute their lengths once, and pass them as pipeline.Bucketing.Lengths.
//
// If the setting with the most workers is the fastest, Measure keeps doubling the number of workers while
// throughput improves, up to Options.MaxWorkers. If it has to stop earlier, Report.Note explains why. If the best
// setting keeps up with Options.StepTime, Measure instead halves the number of workers for as long as they still do.
//
// If no batch arrives in time, reading fails, or ctx is canceled, Measure returns an error and a
// partial Report. If open, Read or Transform ignores the cancellation of its context, Measure returns
// two seconds later, and the pipeline is closed once that call returns.
func Measure(ctx context.Context, open func(context.Context, pipeline.Config) (*pipeline.Pipeline, error), cfg pipeline.Config, opts Options) (Report, error) {
	cfg = deduplicateWarnings(cfg)
	cfg.Workers, cfg.AutoWorkers = opts.limitWorkers(cfg.Workers, cfg.AutoWorkers)
	m := &measurement[*batch.Batch]{
		Options:          opts,
		slowBatchAdvice:  "reduce Config.BatchSize",
		hasShuffledOrder: cfg.Sampler == nil && slices.Contains([]string{"", "shuffled", "keyed", "torch"}, cfg.Order),
	}
	m.open = func(ctx context.Context, setting loader.Config) (subject[*batch.Batch], error) {
		adjusted := cfg
		adjusted.Workers = cmp.Or(setting.Workers, cfg.Workers)
		adjusted.Prefetch = cmp.Or(setting.Prefetch, cfg.Prefetch)
		p, err := open(ctx, adjusted)
		return pipelineSubject{p}, err
	}
	return m.measure(ctx)
}

// limitWorkers applies MaxWorkers to the Workers and AutoWorkers of a Config.
func (o Options) limitWorkers(workers int, auto bool) (int, bool) {
	if o.MaxWorkers == 0 {
		return workers, auto
	}
	if cmp.Or(workers, runtime.GOMAXPROCS(0)) > o.MaxWorkers {
		workers = o.MaxWorkers
	}
	return workers, false
}

// measure validates the options, runs the measurement within its time limit, and returns the report.
func (m *measurement[T]) measure(ctx context.Context) (Report, error) {
	if m.Time < 0 {
		return Report{}, fmt.Errorf("bench: invalid Options.Time %v: must be a positive duration, such as 30s", m.Time)
	}
	m.Time = cmp.Or(m.Time, 50*time.Second)
	if m.StepTime < 0 || m.StepTime >= m.Time {
		return Report{}, fmt.Errorf("bench: invalid Options.StepTime %v: must be non-negative and less than Options.Time (%v)", m.StepTime, m.Time)
	}
	if m.MaxWorkers < 0 {
		return Report{}, fmt.Errorf("bench: invalid Options.MaxWorkers %d: must be positive, or 0 for no limit", m.MaxWorkers)
	}
	m.adviceLimit = m.MaxWorkers
	m.MaxWorkers = cmp.Or(m.MaxWorkers, math.MaxInt)
	if m.Progress == nil {
		m.Progress = func(string) {}
	}
	timeoutCtx, cancel := context.WithTimeout(ctx, m.Time)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- m.run(timeoutCtx) }()
	var err error
	select {
	case err = <-done:
	case <-timeoutCtx.Done():
		select {
		case err = <-done:
		case <-time.After(2 * time.Second):
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return m.report, fmt.Errorf("bench: %w", context.Cause(ctx))
	case timeoutCtx.Err() == nil:
		return m.report, err
	case m.report.FirstBatch == 0:
		return m.report, m.firstBatchTimeoutError()
	}
	if m.report.Note != noteNoTimeForWorkers {
		m.report.Note = m.timeoutNote()
	}
	stage, _ := m.report.FirstPass.Stats.Bottleneck()
	isFillingCache := !m.isWarm && !m.hasStreams
	isStillDownloading := stage == "download" && isFillingCache
	if isStillDownloading && m.report.Settings == nil {
		m.report.Note = noteDownloading
	}
	return m.report, nil
}

// The values of Report.Note.
const (
	noteTimeout     = "There was not enough time to compare all settings. Increase Options.Time."
	noteDownloading = "The settings were not compared because the data was still downloading when the time ran out. " +
		"To measure later epochs, increase Options.Time."
	noteWarmingUp = "The settings were not compared because throughput was still rising as the caches warmed up. " +
		"Run the benchmark again, or increase Options.Time."

	noteNoTimeForWorkers = "More workers may be faster, but there was not enough time to try them. " +
		"Increase Options.Time, or start with a higher Config.Workers."
	notePrefetchLimit = "More workers may be faster, but they would prefetch more than 4,096 batches or 2 GiB. " +
		"To try them, increase Config.Workers."
)

// timeoutNote returns the Report.Note to use when there was not enough time to try all settings. The caller must hold
// m.mu.
func (m *measurement[T]) timeoutNote() string {
	// Each of the ten trials takes about five times as long as the first batch, and less than half of the time limit
	// is available for trials.
	needed := 120 * m.report.FirstBatch
	if m.StepTime > 0 { // readStream then discards one more burst of batches
		needed = 200 * m.report.FirstBatch
	}
	needed = needed.Truncate(time.Minute) + time.Minute
	if !m.hasStreams || needed <= m.Time {
		return noteTimeout
	}
	return fmt.Sprintf("There was not enough time to compare all settings, because each trial restarts the stream "+
		"and waits %v for the first batch. Increase Options.Time to %v, or %s.",
		m.report.FirstBatch.Round(time.Millisecond), needed, slowStartAdvice)
}

// slowStartAdvice tells the user how to shorten the wait for a stream's first batch.
const slowStartAdvice = "reduce Streaming.Lanes or Streaming.Window"

// Each phase of a measurement lasts for Options.Time divided by one of these divisors.
const (
	firstEpochDivisor = 5  // the first epoch, timed from its first batch
	tuningDivisor     = 5  // the limit for further tuning by AutoWorkers
	trialDivisor      = 36 // a single trial
)

// Thresholds for the speedup between a setting's first and second trial, which may indicate that a cache was still
// warming up.
const (
	smallSpeedup = 1.1 // discard the first trial
	largeSpeedup = 1.3 // too large to be noise: repeat the comparison
)

// minImprovement is the factor by which a setting must outperform the best setting so far in order to replace it.
const minImprovement = 1.05

// A measurement holds the state of one call to Measure or MeasureLoader, for batches of type T.
type measurement[T any] struct {
	Options
	// open opens the subject with the given workers and prefetch depth. The zero setting keeps the user's Config.
	open func(ctx context.Context, setting loader.Config) (subject[T], error)

	slowBatchAdvice  string // how to get the first batch sooner, unless the dataset has streams
	adviceLimit      int    // Options.MaxWorkers as the user set it, so 0 means no limit
	hasShuffledOrder bool   // whether pipeline.Config.Order selects a full shuffle
	nextStep         int    // step at which the next trial starts, counted across epochs

	tuning loader.Config // the Config of the first epoch's loader, which carries what AutoWorkers has learned
	// streamCPU is the CPU usage of a stream without simulated steps. It is only measured if StepTime is set.
	streamCPU cpuUsage

	mu         sync.Mutex
	isWarm     bool   // whether the first epoch was read completely, warming the caches
	hasStreams bool   // whether the dataset includes a pipeline.Stream; set by readFirstEpoch
	report     Report // the results so far
}

// update calls change on the report while holding m.mu.
func (m *measurement[T]) update(change func(*Report)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.report)
}

// currentReport returns a snapshot of the results so far.
func (m *measurement[T]) currentReport() Report {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.report
}

// noteFailure records in Report.Note that the trial with the given setting failed. It does nothing if the deadline of
// ctx has passed.
func (m *measurement[T]) noteFailure(ctx context.Context, setting loader.Config) {
	if timeLeft(ctx) <= 0 {
		return
	}
	m.update(func(r *Report) {
		r.Note = fmt.Sprintf("The measurement failed while running with %d workers.", setting.Workers)
		if ctx.Err() == nil && setting.Workers > r.Best.Workers {
			r.Note += " If the data source cannot handle that many concurrent reads, set Options.MaxWorkers."
		}
	})
}

// firstBatchTimeoutError returns the error to report when the time limit expires before the first batch arrives.
func (m *measurement[T]) firstBatchTimeoutError() error {
	first := m.report.FirstPass
	if first.Workers == 0 {
		return fmt.Errorf("bench: timed out after %v while opening the dataset; "+
			"increase Options.Time, or run shardfeed index or shardfeed convert first", m.Time)
	}
	remedy := m.slowBatchAdvice
	if m.hasStreams {
		remedy = slowStartAdvice
	}
	message := fmt.Sprintf("bench: timed out after %v while waiting for the first batch; increase Options.Time, or %s", m.Time, remedy)
	if first.Stats.Wait > 0 {
		_, advice := first.Stats.Bottleneck()
		message += ". " + advice
	}
	isFullyShuffled := m.hasShuffledOrder && !m.hasStreams
	if isFullyShuffled && first.Stats.Transform == 0 {
		message += ` A fully shuffled batch reads from most of the files; ` +
			`set Config.Order to "interleaved" or "streaming" to start with only a few`
	}
	return errors.New(message)
}

// run reads the first epoch to warm up, and then compares different worker counts and prefetch depths.
func (m *measurement[T]) run(ctx context.Context) error {
	m.Progress("reading the first epoch")
	first, err := m.readFirstEpoch(ctx)
	if err != nil {
		return err
	}
	batchBytes := first.stats.Bytes / int64(first.stats.Steps)
	initial := first.setting
	if initial.AutoWorkers && !m.hasStreams { // only the pipeline's own loader can read a stream
		m.Progress("tuning the number of workers")
		if initial, err = m.finishTuning(ctx, initial); err != nil {
			return err
		}
	}
	if m.hasStreams && m.StepTime > 0 {
		m.Progress("measuring the CPU time")
		if err := m.measureStreamCPU(ctx, initial); err != nil {
			return err
		}
	}
	settings := candidateSettings(initial, batchBytes)
	settings = slices.DeleteFunc(settings, func(s loader.Config) bool { return s.Workers > max(m.MaxWorkers, initial.Workers) })
	began := time.Now()
	steady, err := m.compare(ctx, settings)
	trialTime := time.Since(began) / time.Duration(2*len(settings))
	if err == nil && !steady && timeLeft(ctx) >= time.Since(began)*5/4 {
		_, err = m.compare(ctx, settings)
	}
	if err != nil || m.currentReport().Note != "" {
		return err
	}
	if m.hasSpareWorkers() {
		return m.tryFewerWorkers(ctx, trialTime)
	}
	return m.tryMoreWorkers(ctx, batchBytes)
}

// tryMoreWorkers keeps doubling the best setting's worker count until throughput stops improving or a limit is
// reached. Each candidate is measured both before and after the best setting, so that a gradual change in speed
// favors neither.
func (m *measurement[T]) tryMoreWorkers(ctx context.Context, batchBytes int64) error {
	for {
		report := m.currentReport()
		if report.Best.Workers >= m.MaxWorkers || slices.ContainsFunc(report.Settings, func(s Speed) bool { return s.Workers > report.Best.Workers }) {
			return nil
		}
		best := loader.Config{Workers: report.Best.Workers, Prefetch: report.Best.Prefetch}
		candidate := withWorkers(best, min(2*best.Workers, m.MaxWorkers))
		if !isWithinLimits(candidate, best, batchBytes) {
			m.update(func(r *Report) { r.Note = notePrefetchLimit })
			return nil
		}
		m.update(func(r *Report) { r.Note = noteNoTimeForWorkers }) // remains if the time runs out
		var trials []trial
		for _, setting := range []loader.Config{candidate, best, candidate} {
			m.Progress(fmt.Sprintf("trying more workers: workers %d, prefetch %d", setting.Workers, setting.Prefetch))
			t, err := m.runTrial(ctx, setting, m.StepTime)
			if err != nil {
				m.noteFailure(ctx, setting)
				return err
			}
			trials = append(trials, t)
		}
		m.update(func(r *Report) {
			speed := summarizeTrials(trials[0], trials[2])
			r.Settings = append(r.Settings, speed)
			r.Note = ""
			if min(trials[0].rate(), trials[2].rate()) > minImprovement*max(trials[1].rate(), r.Best.SamplesPerSecond) {
				r.Best = speed
			}
		})
	}
}

// compare runs two trials of each setting, in the order A B C C B A, so that a gradual change in speed favors none of
// them. It omits settings that would exceed the time limit. steady is false if the first setting was much faster in
// its second trial.
func (m *measurement[T]) compare(ctx context.Context, settings []loader.Config) (steady bool, err error) {
	trials := make([][]trial, len(settings))
	n := len(settings)
	for k := 0; k < 2*n; k++ {
		i := min(k, 2*n-1-k)
		m.Progress(fmt.Sprintf("trial %d of %d: workers %d, prefetch %d", k+1, 2*n, settings[i].Workers, settings[i].Prefetch))
		began := time.Now()
		t, err := m.runTrial(ctx, settings[i], m.StepTime)
		if err != nil {
			m.noteFailure(ctx, settings[i])
			return false, err
		}
		trials[i] = append(trials[i], t)
		if k == 0 {
			maxTrials := 1 + 0.8*float64(timeLeft(ctx))/float64(time.Since(began)) // leave a margin for slower settings
			n = max(1, min(n, int(maxTrials/2)))
		}
		m.update(func(r *Report) {
			r.Note = ""
			if n < len(settings) {
				r.Note = m.timeoutNote()
			}
			r.setSettings(comparableTrials(trials, m.isWarm))
			if !m.isWarm && speedup(trials[0]) >= largeSpeedup {
				r.Note = noteWarmingUp
			}
		})
	}
	return speedup(trials[0]) < largeSpeedup, nil
}

// speedup returns the throughput of the last trial divided by that of the first.
func speedup(trials []trial) float64 { return trials[len(trials)-1].rate() / trials[0].rate() }

// comparableTrials filters trials, which are grouped by setting, to remove the bias from cache warm-up. If the first
// setting was slightly faster in its second trial, its first trial is dropped. If it was much faster, or has run only
// once, only its latest trial is returned. If warm is true, the caches were already warm, and all trials are kept.
func comparableTrials(trials [][]trial, warm bool) [][]trial {
	first := trials[0]
	latest := [][]trial{first[len(first)-1:]}
	switch {
	case warm:
		return trials
	case len(first) == 1, speedup(first) >= largeSpeedup:
		return latest
	case speedup(first) >= smallSpeedup:
		return append(latest, trials[1:]...)
	}
	return trials
}

// setSettings computes r.Settings and r.Best from the given trials, which are grouped by setting.
func (r *Report) setSettings(trialsBySetting [][]trial) {
	r.Settings = nil
	toBeat := 0.0
	for i, trials := range trialsBySetting {
		if len(trials) == 0 {
			break
		}
		r.Settings = append(r.Settings, summarizeTrials(trials...))
		firstRate, lastRate := trials[0].rate(), trials[len(trials)-1].rate()
		if i == 0 || min(firstRate, lastRate) > toBeat { // winning both trials is unlikely to be noise
			r.Best = r.Settings[i]
			toBeat = minImprovement * max(firstRate, lastRate)
		}
	}
}

// candidateSettings returns the initial loader setting, followed by the alternatives to compare it with, most
// promising first.
func candidateSettings(initial loader.Config, batchBytes int64) []loader.Config {
	deeper := loader.Config{Workers: initial.Workers, Prefetch: 4 * initial.Prefetch}
	if initial.Prefetch < 0 { // prefetching is disabled, so try the default depth
		deeper = withWorkers(initial, initial.Workers)
	}
	all := []loader.Config{initial}
	for _, other := range []loader.Config{
		withWorkers(initial, 2*initial.Workers),
		withWorkers(initial, 4*initial.Workers),
		deeper,
		{Workers: initial.Workers / 2, Prefetch: initial.Prefetch},
	} {
		if other.Workers > 0 && isWithinLimits(other, initial, batchBytes) {
			all = append(all, other)
		}
	}
	return all
}

// withWorkers returns a loader setting with the given number of workers. It keeps the prefetch depth of setting,
// raised if necessary to two batches per worker.
func withWorkers(setting loader.Config, workers int) loader.Config {
	return loader.Config{Workers: workers, Prefetch: max(setting.Prefetch, 2*workers)}
}

// isWithinLimits reports whether setting is small enough to benchmark. It may use at most 4,096 workers, and prefetch
// at most 4,096 batches and 2 GiB. tried is a setting that has already run, so its prefetch depth is always allowed.
func isWithinLimits(setting, tried loader.Config, batchBytes int64) bool {
	const maxBatches, maxBytes = 4096, 2 << 30
	small := setting.Prefetch <= maxBatches && int64(setting.Prefetch)*batchBytes <= maxBytes
	return setting.Workers <= maxBatches && (small || setting.Prefetch == tried.Prefetch)
}

func timeLeft(ctx context.Context) time.Duration {
	end, _ := ctx.Deadline()
	return time.Until(end)
}

// deduplicateWarnings returns a copy of cfg whose Warn and Skipped callbacks receive each message only once, even
// though every trial reopens the dataset.
func deduplicateWarnings(cfg pipeline.Config) pipeline.Config {
	var reported sync.Map
	isNew := func(message string) bool {
		_, seen := reported.LoadOrStore(message, true)
		return !seen
	}
	warn, skipped := cfg.Warn, cfg.Skipped
	if warn == nil {
		warn = func(message string) { slog.Warn(message) }
	}
	cfg.Warn = func(message string) {
		if isNew(message) {
			warn(message)
		}
	}
	if skipped != nil {
		cfg.Skipped = func(err error) {
			if isNew(err.Error()) {
				skipped(err)
			}
		}
	}
	return cfg
}
