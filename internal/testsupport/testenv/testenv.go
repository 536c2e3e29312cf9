// Package testenv makes tests independent of the environment that they are started in. Every package's tests import it
// for its side effect:
//
//	import _ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
//
// Before TestMain runs, it removes and sets the variables that variables.txt lists, sets the umask and the garbage
// collector's limits, and resolves links in TMPDIR. It changes nothing in a test's subprocesses, whose environment the test has
// chosen.
package testenv

import (
	_ "embed"
	"math"
	"os"
	"path"
	"runtime/debug"
	"slices"
	"strings"
)

// IsolatedVariable is set once the environment is clean, and subprocesses inherit it. A test that builds a subprocess's
// environment from scratch must set it to 1.
const IsolatedVariable = "SHARDFEED_TEST_ISOLATED"

// benchmarkSettings are kept under go test -bench, because they choose what is measured.
var benchmarkSettings = []string{"GOGC", "GOMEMLIMIT", "OMP_NUM_THREADS", "SHARDFEED_BLAS"}

//go:embed variables.txt
var patterns string

func init() {
	if os.Getenv(IsolatedVariable) != "" {
		return
	}
	os.Setenv(IsolatedVariable, "1")
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		isMeasured := runsBenchmarks() && slices.Contains(benchmarkSettings, name)
		if shouldRemove(name) && !isMeasured {
			os.Unsetenv(name)
		}
	}
	if os.Getenv("SIM_KERNELS") != "" { // the caller's choice of GPUs and of libraries applies only to real GPUs
		os.Unsetenv("CUDA_VISIBLE_DEVICES")
		os.Unsetenv("SHARDFEED_CUBLAS")
		os.Unsetenv("SHARDFEED_CUDNN")
	}
	trimsPaths := strings.Contains(os.Getenv("GOFLAGS"), "-trimpath")
	for line := range strings.Lines(patterns) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && !strings.HasPrefix(name, "#") {
			os.Setenv(name, value)
		}
	}
	if trimsPaths { // without it, a test that builds a program could not use the caller's build cache
		os.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -trimpath")
	}

	// The runtime has already read GOMEMLIMIT and GOGC. The tests have small heaps, so they would spend much of their
	// time on garbage collection with the default percentage.
	if !runsBenchmarks() {
		debug.SetMemoryLimit(math.MaxInt64)
		debug.SetGCPercent(400)
	}
	resetFileSettings()
}

// runsBenchmarks reports whether go test was given -bench. The flags have not been parsed yet.
func runsBenchmarks() bool {
	return slices.ContainsFunc(os.Args[1:], func(arg string) bool { return arg == "-test.bench" || strings.HasPrefix(arg, "-test.bench=") })
}

// shouldRemove reports whether the named variable matches a pattern in variables.txt, and none of its exceptions.
func shouldRemove(name string) bool {
	listed := false
	for line := range strings.Lines(patterns) {
		pattern, isException := strings.CutPrefix(strings.TrimSpace(line), "!")
		if matches, _ := path.Match(pattern, name); !matches { // comments and assignments match no name
			continue
		}
		if isException {
			return false
		}
		listed = true
	}
	return listed
}
