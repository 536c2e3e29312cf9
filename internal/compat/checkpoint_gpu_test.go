package compat

import (
	"fmt"
	"testing"

	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// One GPU continues the checkpoints that earlier releases saved on two CPU ranks, with their losses.
func TestResumeFromOldCheckpointOnGPU(t *testing.T) {
	if _, err := cuda.Count(); err != nil {
		t.Skip(err)
	}
	forReleasesSince(t, first, func(t *testing.T, r release) {
		process, err := backend.Config{GPU: true}.Join(t.Context(), rendezvous.World{Size: 1, LocalSize: 1})
		check(t, err)
		var losses []string
		run := r.checkpointRun(t, r.copyFixtureDir(t, "checkpoint"))
		run.Model, run.Device = process.Classifier(nn.MLP(4, 8, 3)), process.Device
		run.OnStep = func(s loop.Step) error {
			losses = append(losses, fmt.Sprintf("%.6f", s.Loss))
			return nil
		}
		_, err = run.Train(t.Context(), process.Group)
		check(t, err)
		check(t, process.Close())
		r.checkLosses(t, "checkpoint-losses.txt", losses)
	})
}
