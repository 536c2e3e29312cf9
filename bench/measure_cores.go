package bench

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/loader"
)

// This file finds how many cores and workers are enough to keep up with the training loop.

// cpuUsage is the CPU time that the process has used while it produced a number of batches.
type cpuUsage struct {
	time    time.Duration
	batches int
}

// setCPU computes s.CPUPerSample and s.Cores, and adds the number of cores to the advice of s.Stats.
func (s *Speed) setCPU(cpu cpuUsage, stepTime time.Duration) {
	if cpu.batches == 0 || s.Stats.Samples == 0 {
		return
	}
	perBatch := float64(cpu.time) / float64(cpu.batches)
	samplesPerBatch := float64(s.Stats.Samples) / float64(s.Stats.Steps)
	s.CPUPerSample = time.Duration(math.Round(perBatch / samplesPerBatch))
	if stepTime > 0 {
		s.Cores = perBatch / float64(stepTime)
		s.Stats.Pace = pace.WithCoresNeeded(s.Stats.Pace, int(math.Ceil(s.Cores)))
	}
}

// measureStreamCPU sets m.streamCPU from a trial without simulated steps. A stream prepares many batches ahead, so in a
// trial with steps, the CPU time may belong to far more or far fewer batches than the trial receives.
func (m *measurement[T]) measureStreamCPU(ctx context.Context, setting loader.Config) error {
	t, err := m.runTrial(ctx, setting, 0)
	if err != nil {
		m.noteFailure(ctx, setting)
		return err
	}
	m.streamCPU = t.cpu
	return nil
}

const (
	// maxWaitShare is the fraction of its time that the training loop may wait for a setting that keeps up with it.
	maxWaitShare = 0.05
	// maxBusyLoss is how much of Speed.Busy a setting with fewer workers may lose, and still be recommended.
	maxBusyLoss = 0.01
)

// hasSpareWorkers reports whether fewer workers than those of the best setting may be enough for the simulated steps.
func (m *measurement[T]) hasSpareWorkers() bool {
	r := m.currentReport()
	keepsUp := r.Best.Busy >= 1-maxWaitShare
	// If the first epoch stalled, fewer workers would slow it down, even if later epochs need no more.
	coldWait := r.FirstPass.Stats.Wait - r.FirstBatch
	keptUpWhenCold := coldWait.Seconds() <= maxWaitShare*m.Time.Seconds()/firstEpochDivisor
	return keepsUp && keptUpWhenCold && !r.Best.AutoWorkers
}

// tryFewerWorkers keeps halving the best setting's worker count until the training loop waits longer. Throughput
// cannot tell these settings apart, because the simulated steps limit it. It stops early if there is no time for
// further trials, each of which takes about trialTime.
func (m *measurement[T]) tryFewerWorkers(ctx context.Context, trialTime time.Duration) error {
	minBusy := m.currentReport().Best.Busy - maxBusyLoss
	for {
		report := m.currentReport()
		half := loader.Config{Workers: report.Best.Workers / 2, Prefetch: report.Best.Prefetch}
		if half.Workers == 0 {
			return nil
		}
		i := slices.IndexFunc(report.Settings, func(s Speed) bool { return s.Workers == half.Workers })
		switch {
		case i >= 0 && report.Settings[i].Busy < minBusy:
			return nil
		case i >= 0:
			m.update(func(r *Report) { r.Best = r.Settings[i] })
		case timeLeft(ctx) < 4*trialTime: // two trials, which are slower if the workers fall behind
			return nil
		default:
			if err := m.addSetting(ctx, half); err != nil {
				return err
			}
		}
	}
}

// addSetting runs two trials of setting, and appends their result to Report.Settings.
func (m *measurement[T]) addSetting(ctx context.Context, setting loader.Config) (err error) {
	m.Progress(fmt.Sprintf("trying fewer workers: workers %d, prefetch %d", setting.Workers, setting.Prefetch))
	var trials [2]trial
	for i := range trials {
		if trials[i], err = m.runTrial(ctx, setting, m.StepTime); err != nil {
			m.noteFailure(ctx, setting)
			return err
		}
	}
	m.update(func(r *Report) { r.Settings = append(r.Settings, summarizeTrials(trials[:]...)) })
	return nil
}
