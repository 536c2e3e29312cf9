package main

import (
	"cmp"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// runTinySoak runs a minimal soak test, in which training is killed and restarted once. To inject a fault, it
// replaces the text original in the training script with replacement.
func runTinySoak(t *testing.T, validateEvery int, original, replacement string) ([]result, error) {
	python := cmp.Or(os.Getenv("SHARDFEED_PYTHON"), "python3")
	if testing.Short() {
		t.Skip("it starts Python")
	}
	if out, err := exec.Command(python, "-c", "import shardfeed").CombinedOutput(); err != nil {
		t.Skipf("%v, %s; SHARDFEED_PYTHON may name a python that has the package shardfeed", err, out)
	}
	if !strings.Contains(soakScript, original) {
		t.Fatalf("soak.py doesn't contain %q", original)
	}
	run := soakRun{
		remoteShape:        remoteShape{sources: 2, shards: 2, rows: 4, rowBytes: 100, ranks: 2, batch: 2},
		script:             strings.Replace(soakScript, original, replacement, 1),
		cacheSize:          2e6,
		saveEvery:          5, // an epoch has 4 steps
		validateEvery:      validateEvery,
		launches:           2,
		snapshotsPerLaunch: 3,
	}
	return run.measure(t.Context(), config{Dir: t.TempDir(), Time: time.Nanosecond, Python: python})
}

const resumeLine = `loader.load_state_dict(checkpoint["loader"])`

func TestSoakReportsAllMetrics(t *testing.T) {
	long.Test(t)
	results, err := runTinySoak(t, 4, "", "")
	if err != nil || len(results) != 6 {
		t.Fatalf("got %v, %v; want 6 results", results, err)
	}
	for _, r := range results { // the run is too short to reach a steady state, so the targets are not checked
		if r.Value <= 0 {
			t.Errorf("nothing was measured: %+v", r)
		}
	}
}

func TestSoakDetectsResourceLeaks(t *testing.T) {
	long.Nightly(t)
	const leaks = resumeLine + `
        shared = __import__("mmap").mmap(-1, 150_000_000)
        np.frombuffer(shared, np.uint8)[::4096] = 1
        descriptors = [os.dup(0) for _ in range(200)]
        Path(os.environ["SHARDFEED_CACHE"], "leak").write_bytes(bytes(3_000_000))`
	results, err := runTinySoak(t, 1e9, resumeLine, leaks)
	if err != nil || len(missedTargets(results...)) != 4 {
		t.Errorf("got %+v, %v; want 4 missed targets", results, err)
	}
}

func TestSoakDetectsWrongOrCorruptSamples(t *testing.T) {
	long.Nightly(t)
	for _, c := range []struct{ part, replacement, want string }{
		{resumeLine, `step = 5`, "rank 1: the samples at step 5 do not match those of an uninterrupted run"},
		{"np.frombuffer(data, np.uint8)", "np.frombuffer(data[:50] + bytes(50), np.uint8)", "exited unexpectedly (exit status 1)"},
	} {
		if _, err := runTinySoak(t, 1e9, c.part, c.replacement); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("with %s: error %v, want %q", c.replacement, err, c.want)
		}
	}
}
