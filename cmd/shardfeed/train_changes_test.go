//go:build !race

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

// The training split is replaced with one of 64 rows, so the interrupted epoch ends, and the next one has two steps.
func TestResumeOnChangedFilesRequiresFlag(t *testing.T) {
	t.Parallel()
	data := writeSmallDataset(t)
	args := []string{"--nproc", "2", "--checkpoint", t.TempDir(), "--resume"}
	mustTrain(t, data, append(args, "--steps", "3")...)
	if err := os.RemoveAll(filepath.Join(data, "train")); err != nil {
		t.Fatal(err)
	}
	writeImages(t, filepath.Join(data, "train"), 2*globalBatch, batch.Int32)
	if _, stderr, status := runShardfeed(t, nil, trainArgs(data, args...)...); status != 1 || !strings.Contains(stderr, "set --allow-changes") {
		t.Errorf("got status %d and %q, want an error that names --allow-changes", status, stderr)
	}
	losses := mustTrain(t, data, append(args, "--allow-changes")...).losses
	if _, hasLastStep := losses[[2]int{1, 1}]; len(losses) != 2 || !hasLastStep {
		t.Errorf("the resumed run has the losses %v, want those of two steps in epoch 1", losses)
	}
}
