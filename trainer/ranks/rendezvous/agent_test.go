package rendezvous

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/addrfile"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/tcpstore"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/tcpstore/tcpstoretest"
)

// Ranks discover rank 0's address through the torchrun agent's store. This works across restarts, for different jobs
// that share the agent, and when the store contains a stale address.
func TestJoinThroughTorchrunAgent(t *testing.T) {
	agent := tcpstoretest.Serve(t)
	for _, job := range []string{"a/0", "a/1", "b/0", "a/1"} {
		var all []World
		for rank := range 3 {
			all = append(all, World{Rank: rank, Size: 3, LocalRank: rank, LocalSize: 3, Agent: agent, Job: job})
		}
		if job == "b/0" {
			old := addrfile.New("node7", 4711)
			old.Addr = "127.0.0.1:1"
			if err := tcpstore.Set(t.Context(), agent, all[0].agentKey(), []byte(`{"Format":"`+old.Format+`","Addr":"127.0.0.1:1","Secret":"`+old.Secret+`"}`)); err != nil {
				t.Fatal(err)
			}
		}
		stores := requireAllJoined(t, joinAll(testContext(t), all...))
		if host, _, _ := net.SplitHostPort(stores[1].World().Addr); host != "127.0.0.1" {
			t.Errorf("rank 0 is at %s", host)
		}
		closeAll(t, stores)
	}
}

func TestJoinFailsIfTorchrunAgentIsUnreachable(t *testing.T) {
	agent := freeport.Addr(t)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	for rank, want := range []string{"rank 0 failed to publish its address to the torchrun agent", "could not connect to rank 0 through the torchrun agent at " + agent} {
		if _, err := Join(ctx, World{Rank: rank, Size: 2, LocalSize: 2, Agent: agent}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("rank %d: %v, want %q", rank, err, want)
		}
	}
}

// Ranks on one machine can join using only a job ID, even while other jobs are running. No temporary files remain
// after they have joined.
func TestJoinByJobID(t *testing.T) {
	t.Setenv(disk.TempDirVariable, t.TempDir())
	var stores [][]*Store
	for _, job := range []string{"srun-1.0", "srun-1.1", "../x y"} {
		var all []World
		for rank := range 2 {
			all = append(all, World{Rank: rank, Size: 2, LocalRank: rank, LocalSize: 2, Job: job})
		}
		if job == "srun-1.1" { // simulate a file left behind by a killed run
			writeStaleFile(t, World{File: jobFile(job)}, "127.0.0.1:1")
		}
		stores = append(stores, requireAllJoined(t, joinAll(testContext(t), all...)))
	}
	if left, err := filepath.Glob(filepath.Join(os.TempDir(), "*")); err != nil || len(left) > 0 {
		t.Errorf("temporary files = %v (error %v), want none", left, err)
	}
	for _, all := range stores {
		closeAll(t, all)
	}
}

// Rank 0 rejects a rank with a different job ID, even if both jobs use the same port.
func TestRankFromDifferentJobIsRejected(t *testing.T) {
	all := tcpWorlds(t, 2)
	all[0].Job, all[1].Job = "srun-1.0", "srun-2.0"
	untilTimeout(t, func(ctx context.Context) error {
		both := joinAll(ctx, all...)
		return errors.Join(checkMessage(both[0].err, "rank 1 (world size 2) did not join"),
			checkMessage(both[1].err, "rejected rank 1: the joining rank belongs to a different run"))
	})
}
