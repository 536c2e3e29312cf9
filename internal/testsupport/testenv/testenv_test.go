package testenv

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/platform/launchers"
)

const printVariable = "TESTENV_PRINT"

// TestMain runs the tests, or prints the environment and the GC percentage if printVariable is set.
func TestMain(m *testing.M) {
	if os.Getenv(printVariable) != "" {
		fmt.Printf("%s\nGC percentage %d", strings.Join(os.Environ(), "\n"), debug.SetGCPercent(100))
		return
	}
	m.Run()
}

// environmentOfChild starts the test binary with additional variables, and returns the variables that its tests see.
func environmentOfChild(t *testing.T, variables ...string) []string {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = slices.Concat(os.Environ(), variables, []string{printVariable + "=1"})
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(string(out), "\n")
}

func TestCallersVariablesAreRemoved(t *testing.T) {
	removed := []string{"RANK=1", "SLURM_STEP_ID=0", "OMP_NUM_THREADS=1", "GIT_INDEX_FILE=index", "SHARDFEED_EPOCHS=3"}
	kept := []string{"SHARDFEED_TEST_LONG=1", "SHARDFEED_PYTHON=python", "RANKING=1", "GITHUB_ACTIONS=true"}
	got := environmentOfChild(t, slices.Concat(removed, kept, []string{IsolatedVariable + "="})...)
	for _, variable := range slices.Concat(removed, kept) {
		if isSet, want := slices.Contains(got, variable), slices.Contains(kept, variable); isSet != want {
			t.Errorf("%s is set: %t, want %t", variable, isSet, want)
		}
	}
}

func TestCallersSettingsAreReplaced(t *testing.T) {
	got := environmentOfChild(t, "GOFLAGS=-race -trimpath", "AWS_EC2_METADATA_DISABLED=false", IsolatedVariable+"=")
	for _, variable := range []string{"GOFLAGS=-buildvcs=false -trimpath", "AWS_EC2_METADATA_DISABLED=true"} {
		if !slices.Contains(got, variable) {
			t.Errorf("%s is not set", variable)
		}
	}
}

func TestLinksInTempDirAreResolved(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no TMPDIR")
	}
	dir, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(dir, link); err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(environmentOfChild(t, "TMPDIR="+link+"/", IsolatedVariable+"="), "TMPDIR="+dir) {
		t.Errorf("TMPDIR is not %s", dir)
	}
}

func TestOnlyBenchmarksKeepTheCallersTuning(t *testing.T) {
	for flag, isKept := range map[string]bool{"-test.bench=.": true, "-test.run=.": false} {
		cmd := exec.Command(os.Args[0], flag)
		cmd.Env = append(os.Environ(), printVariable+"=1", IsolatedVariable+"=", "GOGC=50", "SHARDFEED_BLAS=vek")
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range []string{"SHARDFEED_BLAS=vek", "GC percentage 50"} {
			if strings.Contains(string(out), line) != isKept {
				t.Errorf("with %s, the output contains %q: %t, want %t", flag, line, !isKept, isKept)
			}
		}
	}
}

func TestSubprocessKeepsItsVariables(t *testing.T) {
	if !slices.Contains(environmentOfChild(t, "RANK=1"), "RANK=1") {
		t.Error("RANK was removed in a subprocess of a test")
	}
}

func TestEveryLaunchersVariablesAreListed(t *testing.T) {
	all := []*launchers.Launcher{
		launchers.OpenMPI, launchers.MVAPICH, launchers.Hydra, launchers.PMIx, launchers.Slurm, launchers.Kubeflow, launchers.IndexedJob,
	}
	for _, launcher := range all {
		for torchrunName, name := range launcher.Names {
			if !shouldRemove(torchrunName) || !shouldRemove(name) {
				t.Errorf("variables.txt must list both %s and %s", torchrunName, name)
			}
		}
	}
}
