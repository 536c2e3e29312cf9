//go:build unix

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

// A node is a shardfeed process that simulates one machine of a multi-node job. It records the process's output and
// exit status.
type node struct {
	args, env []string
	command   *exec.Cmd
	out       string
	status    int
}

// runNodes starts the nodes and waits for all of them to exit.
func runNodes(t *testing.T, nodes ...*node) {
	t.Helper()
	runNodesWithHook(t, func() {}, nodes...)
}

// runNodesWithHook is like runNodes, but calls afterStart once all nodes have started.
func runNodesWithHook(t *testing.T, afterStart func(), nodes ...*node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeouts.Hang)
	defer cancel()
	var all sync.WaitGroup
	for _, n := range nodes {
		n.command = exec.CommandContext(ctx, "shardfeed", n.args...)
		n.command.Env = append(os.Environ(), n.env...)
		out := new(strings.Builder)
		n.command.Stdout, n.command.Stderr = out, out
		if err := n.command.Start(); err != nil {
			t.Fatal(err)
		}
		all.Go(func() {
			n.command.Wait()
			n.out, n.status = out.String(), n.command.ProcessState.ExitCode()
		})
	}
	afterStart()
	all.Wait()
	if ctx.Err() != nil {
		t.Errorf("not all launchers have ended within %v", timeouts.Hang)
	}
}

// newLaunchNode returns an unstarted node that runs program under "shardfeed launch", using addr as the rendezvous
// address.
func newLaunchNode(rank, numNodes int, addr string, options []string, program ...string) *node {
	args := append([]string{"launch", "--nnodes", fmt.Sprint(numNodes), "--node-rank", fmt.Sprint(rank), "--rdzv", addr, "--prefix=false"}, options...)
	return &node{args: append(append(args, "--"), program...)}
}

func (n *node) checkStatusAndOutput(t *testing.T, status int, words ...string) {
	t.Helper()
	if n.status != status {
		t.Errorf("%v: status %d, want %d\n%s", n.args, n.status, status, n.out)
	}
	for _, w := range words {
		if !strings.Contains(n.out, w) {
			t.Errorf("%v says\n%swant %q", n.args, n.out, w)
		}
	}
}

// Global and local ranks are numbered correctly when the nodes run different numbers of processes. All ranks receive
// the same token, port and run ID.
func TestMultiNodeLaunchAssignsRanks(t *testing.T) {
	t.Parallel()
	at := freeport.Addr(t)
	show := []string{"sh", "-c", "echo $RANK/$WORLD_SIZE $LOCAL_RANK/$LOCAL_WORLD_SIZE $GROUP_RANK/$GROUP_WORLD_SIZE $MASTER_ADDR; echo token $SHARDFEED_TOKEN $MASTER_PORT $TORCHELASTIC_RUN_ID"}
	nodes := []*node{newLaunchNode(0, 3, at, []string{"--nproc", "2"}, show...), newLaunchNode(1, 3, at, []string{"--nproc", "1"}, show...), newLaunchNode(2, 3, at, []string{"--nproc", "3"}, show...)}
	runNodes(t, nodes...)
	var ranks, tokens []string
	for _, n := range nodes {
		n.checkStatusAndOutput(t, 0)
		for line := range strings.Lines(n.out) {
			if strings.HasPrefix(line, "token") {
				tokens = append(tokens, line)
			} else {
				ranks = append(ranks, strings.TrimSpace(line))
			}
		}
	}
	slices.Sort(ranks)
	want := []string{"0/6 0/2 0/3 127.0.0.1", "1/6 1/2 0/3 127.0.0.1", "2/6 0/1 1/3 127.0.0.1", "3/6 0/3 2/3 127.0.0.1", "4/6 1/3 2/3 127.0.0.1", "5/6 2/3 2/3 127.0.0.1"}
	if !slices.Equal(ranks, want) {
		t.Errorf("ranks are\n%s\nwant\n%s", strings.Join(ranks, "\n"), strings.Join(want, "\n"))
	}
	if slices.Sort(tokens); len(slices.Compact(tokens)) != 1 {
		t.Errorf("the ranks do not share token, port and id: %q", tokens)
	}
}

// When one rank fails, the ranks on all nodes are stopped, and every node reports the failed rank and its exit
// status.
func TestRankFailureStopsAllNodes(t *testing.T) {
	t.Parallel()
	for failing, at := range []string{freeport.Addr(t), freeport.Addr(t), freeport.Addr(t)} {
		program := []string{"sh", "-c", fmt.Sprintf("test $RANK = %d && exit 3; exec sleep 600", 2*failing)}
		nodes := []*node{newLaunchNode(0, 3, at, nil, program...), newLaunchNode(1, 3, at, nil, program...), newLaunchNode(2, 3, at, nil, program...)}
		runNodes(t, nodes...)
		for k, n := range nodes {
			rank := fmt.Sprintf("rank %d (pid ", 2*failing)
			if k == failing {
				n.checkStatusAndOutput(t, 1, rank, "exit status 3")
			} else {
				n.checkStatusAndOutput(t, 1, fmt.Sprintf("node %d (", failing), "has failed", rank, "exit status 3")
			}
		}
	}
}

// When the launcher on one node is killed, the other node reports the lost connection and exits with an error.
func TestKilledNodeStopsOtherNodes(t *testing.T) {
	t.Parallel()
	for _, victim := range []int{0, 1} {
		at, came := freeport.Addr(t), t.TempDir()
		program := []string{"sh", "-c", `touch "$0/$RANK"; exec sleep 600`, came}
		nodes := []*node{newLaunchNode(0, 2, at, []string{"--nproc", "1"}, program...), newLaunchNode(1, 2, at, []string{"--nproc", "1"}, program...)}
		runNodesWithHook(t, func() {
			eventually(timeouts.Hang/2, func() bool {
				all, _ := os.ReadDir(came)
				return len(all) == 2
			})
			nodes[victim].command.Process.Kill()
		}, nodes...)
		nodes[1-victim].checkStatusAndOutput(t, 1, fmt.Sprintf("lost the connection to node %d (", victim), "has died")
	}
}

// The launch command reports a specific error for a missing node, a duplicate node rank, mismatched secrets and
// invalid multi-node flags.
func TestMultiNodeRendezvousErrors(t *testing.T) {
	t.Parallel()
	soon := []string{"--rdzv-timeout", "1500ms"}
	at := freeport.Addr(t)
	alone := newLaunchNode(0, 2, at, soon, "true")
	runNodes(t, alone)
	alone.checkStatusAndOutput(t, 1, "the 2 nodes failed to connect to each other at "+at, "rank 1")

	// In the next two cases, the nodes must reach each other before the timeout.
	timeouts.Retry(t, 1500*time.Millisecond, func(timeout time.Duration) error {
		at, options := freeport.Addr(t), []string{"--rdzv-timeout", timeout.String()}
		first, second := newLaunchNode(1, 3, at, options, "true"), newLaunchNode(1, 3, at, options, "true")
		runNodes(t, newLaunchNode(0, 3, at, options, "true"), first, second)
		if !strings.Contains(first.out+second.out, "rank 1") || first.status != 1 || second.status != 1 {
			return fmt.Errorf("two nodes with the same --node-rank must both fail, and one must mention rank 1; output:\n%s%s", first.out, second.out)
		}
		return nil
	})
	timeouts.Retry(t, 1500*time.Millisecond, func(timeout time.Duration) error {
		at, options := freeport.Addr(t), []string{"--rdzv-timeout", timeout.String()}
		zero, one := newLaunchNode(0, 2, at, options, "true"), newLaunchNode(1, 2, at, options, "true")
		one.env = []string{"SHARDFEED_RDZV_SECRET=guessed"}
		zero.env = []string{"SHARDFEED_RDZV_SECRET=known"}
		runNodes(t, zero, one)
		zero.checkStatusAndOutput(t, 1, "failed to connect")
		one.checkStatusAndOutput(t, 1, "failed to connect")
		if !strings.Contains(one.out, "SHARDFEED_RDZV_SECRET") {
			return fmt.Errorf("node 1 does not mention SHARDFEED_RDZV_SECRET:\n%s", one.out)
		}
		return nil
	})

	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"--nnodes", "2"}, "--nnodes requires --rdzv HOST:PORT"},
		{[]string{"--nnodes", "0"}, "invalid --nnodes 0"},
		{[]string{"--nnodes", "2", "--node-rank", "2", "--rdzv", "x:1"}, "invalid --node-rank 2: must be less than --nnodes (2)"},
		{[]string{"--nnodes", "2", "--rdzv", "x:1", "--max-restarts", "1"}, "--max-restarts cannot be combined with --nnodes"},
	} {
		n := &node{args: append(append([]string{"launch"}, c.args...), "--", "true")}
		runNodes(t, n)
		n.checkStatusAndOutput(t, 2, c.want)
	}
	n := newLaunchNode(0, 2, "nowhere", nil, "true")
	runNodes(t, n)
	n.checkStatusAndOutput(t, 1, `got "nowhere"; specify the host:port of node 0`)
}
