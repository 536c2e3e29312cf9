package main

import (
	"bufio"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

func TestRemoteBenchmarkCountsDownloadsPerShard(t *testing.T) {
	long.Test(t)
	shape := remoteShape{sources: 3, shards: 4, rows: 64, rowBytes: 2000, ranks: 2, batch: 16}
	s, err := shape.newStore(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	fetches := func(descriptors int, program ...string) (float64, error) {
		run := sourcesRun{shape, descriptors, time.Hour, time.Millisecond}
		results, err := run.measure(t.Context(), config{Order: "shuffled", Program: program}, s, true)
		if err != nil {
			return 0, err
		}
		return results[3].Value, nil
	}
	if times, err := fetches(1024, os.Args[0]); err != nil || times < 0.95 || times > 1.15 {
		t.Errorf("with one cache, a shard was fetched %v times: %v", times, err)
	}
	ownCache := `SHARDFEED_BENCH=$(echo "$SHARDFEED_BENCH" | sed "s|/cache\"|/cache/$LOCAL_RANK\"|") exec "$0"`
	if times, err := fetches(1024, "sh", "-c", ownCache, os.Args[0]); err != nil || times < 1.9 {
		t.Errorf("with a cache for each rank, a shard was fetched %v times: %v", times, err)
	}
	if _, err := fetches(77, "sh", "-c", "exit $(ulimit -Hn)"); err == nil || !strings.Contains(err.Error(), "exit status 77") {
		t.Errorf("error %v, want the limit on descriptors as a rank's exit status", err)
	}
	results, err := sourcesRun{shape, 1024, 0, 0}.measure(t.Context(), config{Program: []string{"cat"}}, s, true)
	if err != nil || len(results) != 1 || !strings.Contains(results[0].Label, "stopped") {
		t.Errorf("ranks without a batch returned %+v, %v; want one result marked as stopped", results, err)
	}
}

func TestProcessTreeTracksOrphanedProcesses(t *testing.T) {
	// The grandchild uses a tenth of a second of CPU time, and then waits for the end of its input.
	const script = `exec 3<&0
		(until read -r line </proc/self/stat; set -- $line; [ $((${14} + ${15})) -ge 10 ]; do :; done; echo; read -r line <&3) &
		wait`
	input, held, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer input.Close()
	defer held.Close()
	cmd := exec.Command("sh", "-c", script)
	cmd.Stdin = input
	output, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var f processTree
	f.add(cmd.Process.Pid)
	bufio.NewScanner(output).Scan()
	before := len(f.scan())
	cmd.Process.Kill()
	cmd.Wait()
	descriptors, memory := f.resourceUsage()
	if after, cpu := len(f.scan()), f.cpuSeconds(); before != 2 || after != 1 || cpu < 0.1 || descriptors < 4 || memory == 0 {
		t.Errorf("%d processes, then %d with %v s of CPU time, %d descriptors and %d bytes; want 2, then 1 with at least 0.1 s, 4 and 1",
			before, after, cpu, descriptors, memory)
	}
}
