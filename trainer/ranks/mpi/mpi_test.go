//go:build mpi

package mpi_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/netns"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/grouptest"
	"github.com/shardfeed/shardfeed/trainer/ranks/mpi"
	"github.com/shardfeed/shardfeed/trainer/ranks/mpi/internal/comm"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// The tests re-execute the test binary under mpirun. These environment variables specify the program to run, the
// directory for its results, and the number of ranks per machine.
const (
	programVar = "MPI_TEST_PROGRAM"
	dirVar     = "MPI_TEST_DIR"
	localVar   = "MPI_TEST_LOCAL_SIZE"
)

func TestMain(m *testing.M) {
	if name := os.Getenv(programVar); name != "" {
		os.Exit(rankMain(name))
	}
	os.Exit(m.Run())
}

// rankMain is the main function of a rank's process. It runs the named test program, writes the program's error
// messages to a JSON file, and returns the exit status.
func rankMain(name string) int {
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Second)
	defer cancel()
	rank, _ := strconv.Atoi(cmp.Or(os.Getenv("OMPI_COMM_WORLD_RANK"), os.Getenv("PMI_RANK")))
	size, _ := strconv.Atoi(cmp.Or(os.Getenv("OMPI_COMM_WORLD_SIZE"), os.Getenv("PMI_SIZE")))
	local, _ := strconv.Atoi(os.Getenv(localVar))
	w := rendezvous.World{Rank: rank, Size: size, LocalRank: rank % local, LocalSize: min(local, size-rank/local*local)}
	results := map[string]string{}
	for name, err := range programs[name](ctx, w) {
		results[name] = ""
		if err != nil {
			results[name] = err.Error()
		}
	}
	text, err := json.Marshal(results)
	if err == nil {
		err = os.WriteFile(filepath.Join(os.Getenv(dirVar), strconv.Itoa(rank)), text, 0o600)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// runUnderMPI uses mpirun to run the named test program on size ranks, with ranksPerNode ranks on each simulated
// machine. It returns the errors, indexed by case name and rank, and mpirun's output.
func runUnderMPI(t *testing.T, program string, size, ranksPerNode int, env ...string) (errs map[string][]error, out string) {
	t.Helper()
	mpirun, err := exec.LookPath("mpirun")
	if err != nil {
		t.Skip("it needs mpirun:", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	dir := t.TempDir()
	cmd := exec.CommandContext(ctx, mpirun, "-n", strconv.Itoa(size), os.Args[0])
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // SIGTERM lets mpirun terminate the ranks
	cmd.WaitDelay = 5 * time.Second
	cmd.Env = append(os.Environ(), programVar+"="+program, dirVar+"="+dir, localVar+"="+strconv.Itoa(ranksPerNode),
		"OMPI_ALLOW_RUN_AS_ROOT=1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1", "OMPI_MCA_rmaps_base_oversubscribe=1", "OMPI_MCA_hwloc_base_binding_policy=none",
		"OMPI_MCA_btl=self,tcp", "OMPI_MCA_btl_tcp_if_include=lo", "OMPI_MCA_oob_tcp_if_include=lo")
	cmd.Env = append(cmd.Env, env...)
	text, err := cmd.CombinedOutput()
	errs = map[string][]error{}
	for rank := range size {
		results := map[string]string{"": "it has no results"}
		if b, err := os.ReadFile(filepath.Join(dir, strconv.Itoa(rank))); err == nil {
			delete(results, "")
			if err := json.Unmarshal(b, &results); err != nil {
				t.Fatal(err)
			}
		}
		for name, text := range results {
			if errs[name] == nil {
				errs[name] = make([]error, size)
			}
			if text != "" {
				errs[name][rank] = errors.New(text)
			}
		}
	}
	if err != nil {
		text = fmt.Appendln(text, "mpirun:", err)
	}
	if len(errs) == 1 && errs[""] != nil {
		t.Fatalf("no rank has results: %s", text)
	}
	return errs, string(text)
}

// TestGroupConformance runs the process group conformance suite with one and with two ranks per machine.
func TestGroupConformance(t *testing.T) {
	if !netns.Private(t) {
		return
	}
	for _, world := range []struct{ size, local int }{{4, 1}, {4, 2}, {3, 2}} {
		t.Run(fmt.Sprint(world), func(t *testing.T) {
			errs, out := runUnderMPI(t, "cases", world.size, world.local)
			if errs[""] != nil {
				t.Errorf("ranks failed outside the test cases: %v\n%s", errs[""], out)
			}
			grouptest.TestGroup(t, []int{world.size}, func(_ *testing.T, _ int, c grouptest.Case) []error { return errs[c.Name] })
		})
	}
}

// withNewGroup joins a new process group, calls f with it, and closes it.
func withNewGroup(ctx context.Context, w rendezvous.World, name string, f func(ctx context.Context, g *mpi.Group) error) error {
	w.File = filepath.Join(os.Getenv(dirVar), strings.ReplaceAll(name, " ", "-")+".address")
	g, err := mpi.Config{Timeout: 45 * time.Second}.Join(ctx, w)
	if err != nil {
		return err
	}
	err = f(ctx, g)
	g.Fail(err)
	if closed := g.Close(); err == nil && closed != nil {
		err = fmt.Errorf("close: %w", closed)
	}
	return err
}

var programs = map[string]func(ctx context.Context, w rendezvous.World) map[string]error{
	// For speed, all cases run in one job, so MPI must stay initialized between them.
	"cases": func(ctx context.Context, w rendezvous.World) map[string]error {
		if _, err := comm.Init(); err != nil {
			return map[string]error{"": err}
		}
		errs := map[string]error{}
		for _, c := range grouptest.Cases() {
			errs[c.Name] = withNewGroup(ctx, w, c.Name, func(ctx context.Context, g *mpi.Group) error {
				return c.Rank(ctx, grouptest.Unordered(g))
			})
		}
		if err := comm.Finalize(ctx); err != nil {
			return map[string]error{"": err}
		}
		return errs
	},
	"train": func(ctx context.Context, w rendezvous.World) map[string]error {
		again := func(ctx context.Context, g *mpi.Group) error { return trainer.Barrier(ctx, g) }
		return map[string]error{"sums": withNewGroup(ctx, w, "sums", checkAllReduceSums), "again": withNewGroup(ctx, w, "again", again)}
	},
	"broadcasts": func(ctx context.Context, w rendezvous.World) map[string]error {
		return map[string]error{"broadcasts": withNewGroup(ctx, w, "broadcasts", broadcastRepeatedly)}
	},
	"killed": func(ctx context.Context, w rendezvous.World) map[string]error {
		return map[string]error{"killed": withNewGroup(ctx, w, "killed", killRank1DuringAllReduce)}
	},
}

// checkAllReduceSums all-reduces random floats, whose sum depends on the order of addition. It checks that the result
// is accurate and bit-identical on all ranks.
func checkAllReduceSums(ctx context.Context, g *mpi.Group) error {
	const n = 5 << 20 // large enough to be split into several MPI calls
	v, err := g.Alloc(n)
	if err != nil {
		return err
	}
	want := make([]float64, n)
	for rank := range g.Size() {
		r := rand.New(rand.NewPCG(uint64(rank), 1))
		for i := range want {
			x := r.Float32() - 0.5
			want[i] += float64(x)
			if rank == g.Rank() {
				v.Host[i] = x
			}
		}
	}
	wait, err := g.AllReduce(ctx, v)
	if err != nil {
		return err
	}
	if err := wait(); err != nil {
		return err
	}
	sum := crc32.NewIEEE()
	for i, x := range v.Host {
		if math.Abs(float64(x)-want[i]) > 1e-6 {
			return fmt.Errorf("value %d is %v, want %v", i, x, want[i])
		}
		b := math.Float32bits(x)
		sum.Write([]byte{byte(b), byte(b >> 8), byte(b >> 16), byte(b >> 24)})
	}
	all, err := g.AllGather(ctx, sum.Sum(nil))
	if err == nil && !bytes.Equal(all[0], all[g.Rank()]) {
		err = errors.New("the bits differ from those on rank 0")
	}
	return err
}

func broadcastRepeatedly(ctx context.Context, g *mpi.Group) error {
	v, err := g.Alloc(20000)
	for i := 0; i < 500 && err == nil; i++ {
		err = g.Broadcast(ctx, v.Slice(0, 1+i*7919%v.Len()), i%g.Size())
	}
	return err
}

// killRank1DuringAllReduce calls AllReduce in a loop until it fails. Rank 1 kills itself 10 ms after its first call.
func killRank1DuringAllReduce(ctx context.Context, g *mpi.Group) error {
	v, err := g.Alloc(4 << 20)
	if err != nil {
		return err
	}
	for {
		wait, err := g.AllReduce(ctx, v)
		if err != nil {
			return err
		}
		if g.Rank() == 1 {
			time.AfterFunc(10*time.Millisecond, func() { syscall.Kill(os.Getpid(), syscall.SIGKILL) })
		}
		if err := wait(); err != nil {
			return err
		}
	}
}

// Join initializes MPI and Close finalizes it. MPI cannot be initialized twice, so a second Join fails with
// ErrFinalized.
func TestJoinSucceedsOnlyOncePerProcess(t *testing.T) {
	if !netns.Private(t) {
		return
	}
	errs, out := runUnderMPI(t, "train", 4, 2)
	if out != "" {
		t.Errorf("unexpected output from mpirun: %s", out)
	}
	for rank := range 4 {
		if err := errs["sums"][rank]; err != nil {
			t.Errorf("rank %d: %v", rank, err)
		}
		if err := errs["again"][rank]; err == nil || !strings.Contains(err.Error(), comm.ErrFinalized.Error()) {
			t.Errorf("rank %d joins again: %v", rank, err)
		}
	}
}

// Broadcast must not hang when MPI still has unsent data on a rank whose call has already returned. Small TCP buffers
// make that situation frequent.
func TestBroadcastWithSmallTCPBuffers(t *testing.T) {
	if !netns.Private(t) {
		return
	}
	errs, out := runUnderMPI(t, "broadcasts", 2, 1, "OMPI_MCA_btl_tcp_sndbuf=4096", "OMPI_MCA_btl_tcp_rcvbuf=4096")
	for rank, err := range errs["broadcasts"] {
		if err != nil || out != "" {
			t.Errorf("rank %d: %v\n%s", rank, err, out)
		}
	}
}

// If a rank is killed, AllReduce promptly fails on the other ranks with an error that identifies the killed rank.
func TestAllReduceErrorIdentifiesKilledRank(t *testing.T) {
	if !netns.Private(t) {
		return
	}
	if version, _ := exec.Command("mpirun", "--version").Output(); !strings.Contains(string(version), "Open MPI") {
		t.Skip("only mpirun of OpenMPI can let the other ranks live")
	}
	for _, local := range []int{1, 2} {
		began := time.Now()
		// keep mpirun from terminating the surviving ranks
		errs, out := runUnderMPI(t, "killed", 4, local, "OMPI_MCA_orte_enable_recovery=1")
		for _, rank := range []int{0, 2, 3} {
			if err := errs["killed"][rank]; err == nil || !strings.Contains(err.Error(), "rank 1 (") || !strings.Contains(err.Error(), "died") {
				t.Errorf("%d ranks on a machine: rank %d returns %v\n%s", local, rank, err, out)
			}
		}
		if d := time.Since(began); d > 40*time.Second { // less than Config.Timeout
			t.Errorf("it took %v", d)
		}
	}
}

// If the ranks are started without mpirun, Join reports that MPI's process count does not match the world size.
func TestJoinFailsWithoutMPIRun(t *testing.T) {
	if !netns.Private(t) {
		return
	}
	dir := t.TempDir()
	errs := make(chan error, 2)
	for rank := range 2 {
		cmd := exec.CommandContext(t.Context(), os.Args[0])
		cmd.Env = append(os.Environ(), programVar+"=train", dirVar+"="+dir, localVar+"=1", "PMI_SIZE=2", "PMI_RANK="+strconv.Itoa(rank), "OMPI_MCA_oob_tcp_if_include=lo")
		go func() {
			text, err := cmd.CombinedOutput()
			if err != nil {
				err = fmt.Errorf("%w: %s", err, text)
			}
			errs <- err
		}()
	}
	for range 2 {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	for rank := range 2 {
		text, err := os.ReadFile(filepath.Join(dir, strconv.Itoa(rank)))
		if want := "MPI started 1 processes, but the world size is 2"; err != nil || !strings.Contains(string(text), want) {
			t.Errorf("rank %d says %s, %v, want %q", rank, text, err, want)
		}
	}
}
