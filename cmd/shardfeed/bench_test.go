package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

// The server stalls on the second file, so the benchmark waits for data until its time limit expires. It must report
// downloading as the bottleneck, whether or not it received any batches.
func TestBenchReportsDownloadBottleneck(t *testing.T) {
	t.Parallel()
	env := []string{"SHARDFEED_CACHE=" + t.TempDir()}
	dir := t.TempDir()
	for i := range 2 {
		err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".csv")), []byte("x\n"+strings.Repeat("1\n", 100)), 0o666)
		if err != nil {
			t.Fatal(err)
		}
	}
	_, stderr, status := runShardfeed(t, env, "index", dir, "--out", filepath.Join(dir, "train.index"))
	if status != 0 {
		t.Fatal(stderr)
	}
	server := testserver.Dir(t, dir)
	isSecond := func(r *http.Request) bool { return r.Method == http.MethodGet && r.URL.Path == "/1.csv" }
	server.SetFault(testserver.If(isSecond, testserver.Stall(0)))

	// The time limit must be long enough to reach the stalled download.
	run := func(name, order string, check func(limit time.Duration, stdout, stderr string, status int) error) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			timeouts.Retry(t, 5*time.Second, func(limit time.Duration) error {
				stdout, stderr, status := runShardfeed(t, []string{"SHARDFEED_CACHE=" + t.TempDir()},
					"bench", "--data", server.URL+"/train.index", "--order", order, "--batch-size", "20", "--time", limit.String(), "--json")
				return check(limit, stdout, stderr, status)
			})
		})
	}
	run("some batches", "sequential", func(_ time.Duration, stdout, stderr string, status int) error {
		var r struct {
			Bottleneck, Note string
			FirstPass        struct{ Samples int } `json:"first_pass"`
			Best             struct{ Advice string }
		}
		err := json.Unmarshal([]byte(stdout), &r)
		if err != nil || status != 0 {
			return fmt.Errorf("status %d: %v: %s", status, err, stderr)
		}
		if r.Bottleneck != "download" || r.FirstPass.Samples != 100 || !strings.Contains(r.Best.Advice, `--order is "streaming:auto"`) || !strings.Contains(r.Note, "increase --time") {
			return fmt.Errorf("got %s, want a download bottleneck after 100 samples, with advice about --order and --time", stdout)
		}
		return nil
	})
	run("no batch", "shuffled", func(limit time.Duration, stdout, stderr string, status int) error {
		want := fmt.Sprintf("timed out after %v while waiting for the first batch", limit)
		if status != 1 || stdout != "" || !strings.Contains(stderr, want) || !strings.Contains(stderr, "The slowest loading stage is download") {
			return fmt.Errorf("status %d: %s%s", status, stdout, stderr)
		}
		return nil
	})
}
