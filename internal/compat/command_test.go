package compat

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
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
	forReleases(t, apiBaselines, func(t *testing.T, r release) {
		t.Run("flags", func(t *testing.T) { testFlagsAreUnchanged(t, r, command) })
		if !slices.Contains(partialBaselines, r) {
			t.Run("resume", func(t *testing.T) { testTrainCommandResumes(t, r, command) })
		}
	})
}

// runProgram runs program and returns its standard output. It fails the test if the program fails.
func runProgram(t *testing.T, program string, args ...string) string {
	t.Helper()
	return runInDir(t, ".", program, args...)
}

var (
	// flagHelp matches the shorthand, name and type of a flag, then its wrapped description.
	flagHelp = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--\S+(?: \S+)?)(?:  |$)(.*(?:\n {8}.*)*)`)
	// flagDefault matches a default value as pflag prints it, but not a default that is described in prose.
	flagDefault = regexp.MustCompile(`\(default ("[^"]*"|[^ A-Z]+|\d\S*)\)$`)
)

// testFlagsAreUnchanged checks that every flag in release r still has the same name, shorthand, type and default. New
// flags are allowed.
func testFlagsAreUnchanged(t *testing.T, r release, command string) {
	var got []string
	names := []string{"bench", "convert", "doctor", "inspect", "launch", "sample", "train", "verify"}
	if r != first {
		names = append(names, "cache", "index")
	}
	for _, name := range names {
		for _, m := range flagHelp.FindAllStringSubmatch(runProgram(t, command, name, "--help"), -1) {
			line := name + " " + m[2]
			if value := flagDefault.FindStringSubmatch(strings.Join(strings.Fields(m[3]), " ")); value != nil && value[1] != "none" {
				line += " = " + value[1]
			}
			if got = append(got, line); m[1] != "" {
				got = append(got, fmt.Sprintf("%s %s is %s", name, m[1], m[2]))
			}
		}
	}
	for _, want := range r.fixtureLines(t, "flags.txt", got) {
		if !slices.Contains(got, want) {
			t.Errorf("a released flag was removed or changed: shardfeed %s", want)
		}
	}
	// These arguments do not appear in the flag lists above, but must still be accepted.
	runProgram(t, command, "--version")
	runProgram(t, command, "completion", "bash")
	runProgram(t, command, "train", "--local-rank=0", "--help")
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
