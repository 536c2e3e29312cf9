// Package combinations tests random combinations of the pipeline's features, through the public API alone.
//
// A [Case] is a dataset, its settings, and a history of launches that stop and resume it on different numbers of ranks.
// The test compares the delivered rows with a simple model of the dataset (model_test.go), and with a plain run on one
// rank (reference_test.go). A failing case is shrunk, and printed with the command that repeats it.
package combinations

import (
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

var oneCase = flag.String("case", "", "run this case, as a failure prints it, instead of random ones")

// seedsVariable selects other seeds, as FIRST:END.
const seedsVariable = "SHARDFEED_TEST_COMBINATIONS"

// rareSeeds are checked in every run. Their mixtures have a source with less than one row per epoch, before or after a
// change.
var rareSeeds = []int{2117, 8488, 10828, 14694, 17718}

// counts says how often each outcome and check has occurred.
var counts = map[string]int{}

func TestCombinations(t *testing.T) {
	root = t.TempDir()
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(io.Discard, nil)))
	writeFiles()
	if *oneCase != "" {
		var c Case
		must(json.Unmarshal([]byte(*oneCase), &c))
		if f, hasFailed := check(c).(failure); hasFailed {
			t.Fatalf("%s: %s", f.kind, f.detail)
		}
		return
	}
	for _, seed := range rareSeeds {
		if f, hasFailed := check(generate(seed)).(failure); hasFailed {
			t.Errorf("seed %d: %s: %s", seed, f.kind, f.detail)
		}
	}
	first, end := seeds(t)
	failsFast := flag.Lookup("test.failfast").Value.String() == "true"
	for seed := first; seed < end && !(failsFast && t.Failed()); seed++ {
		c := generate(seed)
		switch outcome := check(c).(type) {
		case nil:
			counts["passed"]++
		case refusal:
			counts["refused"]++
			counts["refused: "+cmp.Or(documented.FindString(outcome.err.Error()), outcome.err.Error())]++
		case failure:
			if counts["failed: "+outcome.kind]++; counts["failed: "+outcome.kind] == 1 {
				c, outcome = shrink(c, outcome)
				t.Errorf("seed %d: %s: %.3000s\nrepeat it with: go test ./pipeline/internal/combinations -case '%v'", seed, outcome.kind, outcome.detail, c)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		t.Logf("%7d %s", counts[name], name)
	}
	if cases := end - first; cases >= 100 && counts["refused"] > cases/4 {
		t.Errorf("%d of %d cases were refused, so they have checked nothing", counts["refused"], cases)
	}
}

// seeds returns the range of seeds for this run of the tests.
func seeds(t *testing.T) (first, end int) {
	if text := os.Getenv(seedsVariable); text != "" {
		if _, err := fmt.Sscanf(text, "%d:%d", &first, &end); err != nil {
			t.Fatalf("%s is %q, want FIRST:END", seedsVariable, text)
		}
		return first, end
	}
	if testing.Short() {
		return 0, 30
	}
	return 0, long.PickNightly(t, 20_000, 120)
}

// check runs a case, and returns nil, a failure or a refusal.
func check(c Case) (outcome any) {
	goroutines, done := runtime.NumGoroutine(), make(chan any, 1)
	go func() {
		defer func() {
			switch p := recover().(type) {
			case nil, failure, refusal:
				done <- p
			default:
				done <- failure{"panic: " + errorKind(fmt.Errorf("%v", p)), fmt.Sprint(p, "\n", string(debug.Stack()))}
			}
		}()
		runCase(clone(c))
	}()
	select {
	case outcome = <-done:
	case <-time.After(timeouts.Hang):
		return failure{hang, allStacks()}
	}
	if _, hasFailed := outcome.(failure); hasFailed {
		return outcome
	}
	for deadline := time.Now().Add(timeouts.Hang); runtime.NumGoroutine() > goroutines; <-time.After(100 * time.Microsecond) {
		if time.Now().After(deadline) {
			return failure{leak, allStacks()}
		}
	}
	return outcome
}

// These kinds of failure take too long to be shrunk.
const hang, leak = "the case hangs", "goroutines are left"

func allStacks() string {
	text := make([]byte, 1<<16)
	return string(text[:runtime.Stack(text, true)])
}

func runCase(c Case) {
	opened.Clear()
	r := &trial{Case: c, smallCache: filepath.Join(root, "small-cache")}
	defer os.RemoveAll(r.smallCache)
	r.normalize()
	if r.model(r.Data, false).n == 0 {
		panic(refusal{errors.New("the dataset is empty")})
	}
	if r.Results && !r.streams {
		r.results()
	} else {
		r.history()
	}
}
