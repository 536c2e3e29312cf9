package groups

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// testConfig returns a Config that packs 6 documents of 4 tokens each into 6 groups. onRead is called whenever the
// document lengths are read.
func testConfig(cache string, onRead func() error) Config {
	return Config{
		Strategy: BestFit,
		Size:     5,
		Name:     "documents",
		Shards:   []int{6},
		Lengths: func(_ context.Context, first, end int) ([]int, error) {
			return slices.Repeat([]int{4}, end-first), onRead()
		},
		Stored:  func() (func(int) (map[int]int, error), error) { return nil, nil },
		Options: storage.Options{Cache: cache},
	}
}

// checkPlan opens the packing plan for cfg, which must come from testConfig, and checks that it has 6 groups.
func checkPlan(t *testing.T, cfg Config) {
	t.Helper()
	p, err := Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if pieces := p.CachedGroup(5); !slices.Equal(p.Groups, []int{6}) || len(pieces) != 1 {
		t.Errorf("the plan has %v groups, and the last one is %v", p.Groups, pieces)
	}
}

// TestPlanIsMadeOnce checks that when two processes share a cache, the second waits for the first to compute the
// packing plan and then reuses it. If the first process is killed, the second must compute the plan itself.
func TestPlanIsMadeOnce(t *testing.T) {
	if cache := os.Getenv("GROUPS_TEST_CACHE"); cache != "" {
		checkPlan(t, testConfig(cache, func() error {
			fmt.Println("planning")
			_, err := io.Copy(io.Discard, os.Stdin)
			return err
		}))
		return
	}
	for _, killed := range []bool{false, true} {
		cache := t.TempDir()
		first := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestPlanIsMadeOnce$")
		first.Env = append(os.Environ(), "GROUPS_TEST_CACHE="+cache, "GORACE=atexit_sleep_ms=0")
		in, inErr := first.StdinPipe()
		out, outErr := first.StdoutPipe()
		if err := errors.Join(inErr, outErr, first.Start()); err != nil {
			t.Fatal(err)
		}
		if line, err := bufio.NewReader(out).ReadString('\n'); line != "planning\n" {
			t.Fatalf("the first process prints %q: %v", line, err)
		}
		letFirstEnd := sync.OnceFunc(func() {
			if killed {
				first.Process.Kill()
			}
			in.Close()
		})

		planned, waited := false, false
		cfg := testConfig(cache, func() error {
			planned = true
			return nil
		})
		cfg.Options.Progress = func(p storage.Progress) {
			if strings.Contains(p.Waiting, fmt.Sprint("process ", first.Process.Pid)) {
				waited = true
				letFirstEnd()
			}
		}
		checkPlan(t, cfg)
		letFirstEnd()
		if err := first.Wait(); (err != nil) != killed || !waited || planned != killed {
			t.Errorf("killed: %v; the first process ends with %v; the second has waited: %v, and planned: %v", killed, err, waited, planned)
		}
	}
}

// TestPlanWithUnwritableCache checks that Open keeps the packing plan in memory if the cache directory cannot be
// created.
func TestPlanWithUnwritableCache(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o666); err != nil {
		t.Fatal(err)
	}
	checkPlan(t, testConfig(filepath.Join(file, "cache"), func() error { return nil }))
	t.Run("dangling link", func(t *testing.T) {
		needs.Symlinks(t)
		dangling := file + "-link"
		if err := os.Symlink(filepath.Join(file+"-gone", "cache"), dangling); err != nil {
			t.Fatal(err)
		}
		checkPlan(t, testConfig(dangling, func() error { return nil }))
	})
}

func TestOpenDoesNotRetryAfterReadError(t *testing.T) {
	errRead, reads := errors.New("can't read"), 0
	_, err := Open(t.Context(), testConfig(t.TempDir(), func() error {
		reads++
		return errRead
	}))
	if !errors.Is(err, errRead) || reads != 1 {
		t.Errorf("Open returned %v after %d reads, want %v after 1 read", err, reads, errRead)
	}
}
