package compat

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

func TestCommandIsBackwardCompatible(t *testing.T) {
	long.Test(t)
	if testing.Short() {
		t.Skip("it builds the command")
	}
	needs.Program(t, "go")
	command := filepath.Join(t.TempDir(), "shardfeed.exe")
	runProgram(t, "go", "build", "-buildvcs=false", "-ldflags=-s", "-o", command, "../../cmd/shardfeed")
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	forReleasesSince(t, first, func(t *testing.T, r release) { testTrainCommandResumes(t, r, command) })
}

// runProgram runs program and returns its standard output. It fails the test if the program fails.
func runProgram(t *testing.T, program string, args ...string) string {
	t.Helper()
	return runInDir(t, ".", program, args...)
}

// testTrainCommandResumes checks that "shardfeed train" resumes with the expected losses from a checkpoint that
// release r wrote.
func testTrainCommandResumes(t *testing.T, r release, command string) {
	train := strings.Fields("train --data " + r.path("shards") + " --device cpu --nproc 1 --order lanes --global-batch 4 --epochs 2 --lr 0.01 --keep 1 --json")
	if r.isRecording() {
		// The checkpoint stores the options, so clear the cache path.
		runProgram(t, command, append(train, "--checkpoint", r.path("train"), "--steps", "3", "--cache=")...)
	}
	var losses []string
	for line := range strings.Lines(runProgram(t, command, append(train, "--checkpoint", r.copyFixtureDir(t, "train"), "--resume")...)) {
		var event struct {
			Step *int
			Loss float64
		}
		check(t, json.Unmarshal([]byte(line), &event))
		if event.Step != nil {
			losses = append(losses, fmt.Sprintf("%.6f", event.Loss))
		}
	}
	r.checkLosses(t, "train-losses.txt", losses)
}
