package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shardfeed/shardfeed/internal/measuring"
	"github.com/shardfeed/shardfeed/internal/measuring/child"
)

// A task describes the work of a subprocess. One of its first three fields is set.
type task struct {
	First   *firstBatchTask `json:",omitempty"` // load the first batch of a remote dataset
	Table   *readTableTask  `json:",omitempty"` // read a generated table
	Mixture *mixtureTask    `json:",omitempty"` // read one epoch of a mixture of datasets
	Seed    uint64
}

// runTask executes the task that the parent has passed to this process.
func runTask(ctx context.Context) error {
	switch t, err := child.ReadTask[task](); {
	case err != nil:
		return err
	case t.First != nil:
		return t.First.run(ctx, t.Seed)
	case t.Mixture != nil:
		return t.Mixture.run(ctx, t.Seed)
	case t.Table != nil:
		return t.Table.run(ctx)
	}
	return errors.New("the task is empty")
}

// usage describes the resources consumed by a subprocess.
type usage struct {
	seconds, megabytes float64 // elapsed time and peak memory when the process called reportToParent
	cpu                float64 // total CPU time in seconds
}

// runChild runs t in a subprocess, waits for it to exit, and returns its resource usage.
func (c config) runChild(ctx context.Context, t task) (usage, error) {
	var report bytes.Buffer
	process := child.ForTask(c.Program, t)
	process.Stdout = &report
	began := time.Now()
	if err := process.Start(ctx); err != nil {
		return usage{}, err
	}
	if err := process.Wait(); err != nil {
		return usage{}, err
	}
	var at, peak int64
	if _, err := fmt.Fscan(&report, &at, &peak); err != nil {
		return usage{}, err
	}
	cpu := process.State.UserTime() + process.State.SystemTime()
	return usage{time.Unix(0, at).Sub(began).Seconds(), float64(peak) / 1e6, cpu.Seconds()}, nil
}

// reportToParent prints the current time and this process's peak memory usage, for runChild to parse. The subprocess
// measures its memory itself, because the value that Linux reports to the parent includes the parent's peak.
func reportToParent() { fmt.Println(time.Now().UnixNano(), measuring.PeakMemory()) }
