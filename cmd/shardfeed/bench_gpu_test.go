// These tests need the CUDA simulator, which runs only on Linux.

//go:build linux

package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/testimages"
	"github.com/shardfeed/shardfeed/internal/cudasim"
)

// serveBenchRequests passes requests to the Go side of the GPU recipes, on a simulated GPU.
func serveBenchRequests(t *testing.T, env []string, requests ...string) (replies, stderr string, err error) {
	t.Helper()
	if !cudasim.Present() {
		t.Skip("it needs the simulated driver")
	}
	cmd := exec.CommandContext(t.Context(), "shardfeed", "bench", "--gpu-requests")
	var errs strings.Builder
	cmd.Env, cmd.Stdin, cmd.Stderr = append(os.Environ(), env...), strings.NewReader(strings.Join(requests, "\n")), &errs
	out, err := cmd.Output()
	return string(out), errs.String(), err
}

// One process alternates between copies, steps on a resident batch in both precisions, and steps on image files. It
// makes enough steps to replay graphs, and then exits without a leak or another violation.
func TestBenchAlternatesBetweenGPUTasks(t *testing.T) {
	t.Parallel()
	tasks := []string{
		`{"rows": 1, "shape": [4096], "classes": 1}`,
		`{"model": "mlp", "rows": 2, "shape": [16], "classes": 10}`,
		`{"model": "mlp", "rows": 2, "shape": [16], "classes": 10, "tuned": true}`,
		fmt.Sprintf(`{"model": "mlp", "rows": 2, "shape": [3, 4, 4], "classes": 10, "tuned": true, "folder": %q}`, testimages.WriteImageDir(t)),
	}
	var requests []string
	for skip := range 2 {
		for _, task := range tasks {
			requests = append(requests, fmt.Sprintf(`{"task": %s, "skip": %d, "steps": 3}`, task, skip))
		}
	}
	replies, stderr, err := serveBenchRequests(t, nil, requests...)
	if want := strings.Repeat("\"\"\n", len(requests)); err != nil || replies != want || stderr != "" {
		t.Errorf("got replies %q, error %v and stderr %q; want replies %q and no error", replies, err, stderr, want)
	}
}

// A task that can't run as requested must fail, instead of measuring the CPU or another precision.
func TestBenchReportsUnusableGPU(t *testing.T) {
	t.Parallel()
	const request = `{"task": {"model": "mlp", "rows": 2, "shape": [16], "classes": 10, "tuned": true}, "steps": 1}`
	for variable, want := range map[string]string{"CUDA_VISIBLE_DEVICES=": "no GPU is available", "SIM_CAPABILITY=70": "bfloat16"} {
		replies, _, err := serveBenchRequests(t, []string{variable}, request)
		if err == nil || !strings.Contains(replies, want) {
			t.Errorf("with %s: got reply %q and error %v; want a failure that mentions %q", variable, replies, err, want)
		}
	}
}
