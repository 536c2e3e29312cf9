//go:build mpi

package mpi

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/agreement"
	"github.com/shardfeed/shardfeed/trainer/internal/collective"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/mpi/internal/comm"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// Config configures a group. The zero value is ready to use.
type Config struct {
	// Timeout limits every wait for other ranks: in Join, in a collective, and in Close. If it is 0, Join waits up to
	// 60 s, Close waits up to 5 s, and a collective waits until its context is done.
	Timeout time.Duration
}

// Group implements trainer.Group for buffers in host memory. Its methods may be called from several goroutines,
// provided that calls start in the same order on all ranks.
type Group struct {
	cfg          Config
	ranks        *agreement.Group
	machines     [][]int      // global ranks, grouped by machine
	location     location     // this rank's position in machines
	local        *local.Group // shared-memory group for the ranks on this machine
	crossMachine *comm.Comm   // connects ranks with the same local rank; see connect
	world        *comm.Comm   // connects all ranks, for all-gathers; nil on a single machine
	ownsMPI      bool         // whether this group initialized MPI

	closeOnce sync.Once
}

// location identifies a rank by the index of its machine and its local rank on that machine.
type location struct{ machine, localRank int }

// Join joins the process group described by w. It returns when all ranks have joined or ctx is done. A rank that
// fails must call Fail before Close.
//
// If the ranks are on several machines and MPI is not initialized yet, Join initializes it and Close finalizes it.
// MPI can be initialized only once per process, so a later Join returns an error.
func (c Config) Join(ctx context.Context, w rendezvous.World) (*Group, error) {
	wait := cmp.Or(c.Timeout, time.Minute)
	ctx, cancel := context.WithTimeoutCause(ctx, wait, fmt.Errorf("mpi: not all ranks joined within %v: %w",
		wait, context.DeadlineExceeded))
	defer cancel()
	ranks, err := agreement.Join(ctx, "mpi", c.Timeout, w)
	if err != nil {
		return nil, err
	}
	g := &Group{cfg: c, ranks: ranks}
	ctx, done := g.withCancelOnFailure(ctx)
	defer done()
	if err := g.join(ctx, w); err != nil {
		g.Fail(err)
		err = g.Err() // this is another rank's error if that rank failed first
		g.Close()
		return nil, err
	}
	ranks.Gather = g.gather
	return g, nil
}

// Join is Config.Join with the zero Config.
func Join(ctx context.Context, w rendezvous.World) (*Group, error) { return Config{}.Join(ctx, w) }

func (g *Group) join(ctx context.Context, w rendezvous.World) error {
	type address struct {
		Machine   string
		LocalRank int
	}
	all, err := trainer.Gather(ctx, g.ranks, address{machineID(), w.LocalRank}) // this is call 0; the user's calls start at 1
	if err != nil {
		return err
	}
	// Containers on one machine, and machines simulated by a test, look like a single machine with duplicate local
	// ranks. Treat each repetition of a local rank as belonging to a separate machine.
	type key struct {
		machine    string
		occurrence int
	}
	seen, machineIndex := map[address]int{}, map[key]int{}
	for rank, a := range all {
		k := key{a.Machine, seen[a]}
		seen[a]++
		m, ok := machineIndex[k]
		if !ok {
			m = len(g.machines)
			machineIndex[k] = m
			g.machines = append(g.machines, nil)
		}
		if rank == g.Rank() {
			g.location = location{m, len(g.machines[m])}
		}
		g.machines[m] = append(g.machines[m], rank)
	}
	if err := g.joinLocalGroup(ctx); err != nil || len(g.machines) == 1 {
		return err
	}
	if err := g.connect(ctx); err != nil {
		return err
	}
	g.local.ReduceAcross(g.numPartitions(), g.crossMachine.AllReduce)
	return nil
}

// machineID returns a string that identifies this host and PID namespace. Ranks with the same ID can share memory.
func machineID() string {
	host, _ := os.Hostname()
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	processes, _ := os.Readlink("/proc/self/ns/pid")
	return fmt.Sprintf("%s %s %s", host, boot, processes)
}

// numPartitions returns the number of pieces into which an all-reduce splits a vector. It equals the smallest number
// of ranks on any machine.
func (g *Group) numPartitions() int {
	return len(slices.MinFunc(g.machines, func(a, b []int) int { return len(a) - len(b) }))
}

// connect initializes MPI and creates the communicators, blocking until all ranks have called it. Ranks with the same
// local rank share a cross-machine communicator, which all-reduces one partition of each vector.
func (g *Group) connect(ctx context.Context) error {
	ended := make(chan error, 1)
	go func() { // these MPI calls hang if a rank never makes them
		ended <- func() (err error) {
			if g.ownsMPI, err = comm.Init(); err != nil {
				return err
			}
			if _, size := comm.World(); size != g.Size() {
				return fmt.Errorf("MPI started %d processes, but the world size is %d; "+
					"start the ranks with the mpirun from the MPI installation that this program was built with", size, g.Size())
			}
			if g.world, err = comm.Split(0, g.Rank()); err != nil {
				return err
			}
			partition := g.location.localRank
			if partition >= g.numPartitions() {
				partition = -1
			}
			g.crossMachine, err = comm.Split(partition, g.location.machine)
			return err
		}()
	}()
	select {
	case err := <-ended:
		if err != nil {
			return fmt.Errorf("mpi: %w", err)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("mpi: failed to initialize MPI: %w", context.Cause(ctx))
	}
}

// joinLocalGroup joins the shared-memory group formed by the ranks on this machine.
func (g *Group) joinLocalGroup(ctx context.Context) (err error) {
	size := len(g.machines[g.location.machine])
	w := rendezvous.World{Rank: g.location.localRank, Size: size, LocalRank: g.location.localRank, LocalSize: size}
	key := fmt.Sprint("mpi/machine/", g.location.machine)
	switch {
	case size == 1:
	case w.Rank == 0:
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return fmt.Errorf("mpi: %w", err)
		}
		defer l.Close()
		w.Addr, w.Token = l.Addr().String(), rand.Text()
		if w.ListenFD, err = dupListenerFD(l.(*net.TCPListener)); err != nil {
			return fmt.Errorf("mpi: %w", err)
		}
		text, _ := json.Marshal([]string{w.Addr, w.Token}) // can't fail
		if err := g.ranks.Store().Set(ctx, key, text); err != nil {
			return err
		}
	default:
		text, err := g.ranks.Store().Get(ctx, key)
		if err != nil {
			return err
		}
		if err := json.Unmarshal(text, &[]any{&w.Addr, &w.Token}); err != nil {
			return fmt.Errorf("mpi: failed to decode the address of rank %d: %w", g.machines[g.location.machine][0], err)
		}
	}
	g.local, err = local.Join(ctx, w)
	return err
}

// dupListenerFD returns a duplicate of l's file descriptor.
func dupListenerFD(l *net.TCPListener) (fd int, err error) {
	raw, err := l.SyscallConn()
	if err != nil {
		return 0, err
	}
	var dupErr error
	err = raw.Control(func(oldFD uintptr) { fd, dupErr = unix.FcntlInt(oldFD, unix.F_DUPFD_CLOEXEC, 3) })
	return fd, cmp.Or(err, dupErr)
}

// Rank returns the number of this rank.
func (g *Group) Rank() int { return g.ranks.Rank() }

// Size returns the number of ranks.
func (g *Group) Size() int { return g.ranks.Size() }

// Failed returns a channel that is closed when the group fails. Err then returns the cause.
func (g *Group) Failed() <-chan struct{} { return g.ranks.Failed() }

// Err returns the cause of the group's failure, or nil if it has not failed.
func (g *Group) Err() error { return g.ranks.Err() }

// Alloc allocates n zeroed values, aligned to 64 bytes, for use in collectives. All ranks must make the same sequence
// of Alloc calls, which collective operations verify. The memory stays valid after Close.
func (g *Group) Alloc(n int) (trainer.Floats, error) { return g.ranks.Alloc(n, g.local.Alloc) }

// AllReduce starts replacing v with its sum over all ranks. The wait function does the work. v must come from Alloc,
// and must not be used until wait returns. If the group fails, MPI may write to v even after that.
//
// MPI chooses the order in which the per-machine sums are added, but the result is bitwise identical on all ranks.
func (g *Group) AllReduce(ctx context.Context, v trainer.Floats) (wait func() error, err error) {
	return g.startCollective(ctx, collective.Op{Kind: collective.AllReduce}, v, func(ctx context.Context) error {
		wait, err := g.local.AllReduce(ctx, v)
		if err != nil {
			return err
		}
		return wait()
	})
}

// Broadcast copies v from rank root to all other ranks. v must come from Alloc.
func (g *Group) Broadcast(ctx context.Context, v trainer.Floats, root int) error {
	if err := g.ranks.CheckRoot(root); err != nil {
		return err
	}
	from := slices.IndexFunc(g.machines, func(ranks []int) bool { return slices.Contains(ranks, root) })
	wait, err := g.startCollective(ctx, collective.Op{Kind: collective.Broadcast, Root: uint32(root)}, v, func(ctx context.Context) error {
		if g.location.machine == from {
			if err := g.local.Broadcast(ctx, v, slices.Index(g.machines[from], root)); err != nil {
				return err
			}
		}
		if len(g.machines) > 1 && g.location.localRank == 0 {
			if err := g.crossMachine.Broadcast(ctx, v.Host, from); err != nil {
				return err
			}
		}
		if g.location.machine != from {
			return g.local.Broadcast(ctx, v, 0)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return wait()
}

// AllGather returns the data passed by every rank, indexed by rank. The lengths may differ. The caller owns the
// result. If the lengths are equal and total more than 1 KiB, MPI transfers the data. Otherwise rank 0 relays it.
func (g *Group) AllGather(ctx context.Context, mine []byte) (all [][]byte, err error) {
	return g.ranks.AllGather(ctx, mine)
}

// gather all-gathers c.Data, which has the same length on every rank, and returns the data concatenated in rank
// order. It implements agreement.Group.Gather.
func (g *Group) gather(c *agreement.Call, seq uint64) (joined []byte, err error) {
	err = g.runWithTimeout(c.Op, seq, func(ctx context.Context) error {
		if g.world == nil {
			all, err := g.local.AllGather(ctx, c.Data)
			joined = slices.Concat(all...)
			return err
		}
		joined = make([]byte, g.Size()*len(c.Data))
		copy(joined[g.Rank()*len(c.Data):], c.Data)
		return g.world.AllGather(ctx, joined, len(c.Data))
	})
	return joined, err
}

// startCollective starts the operation op on v, and returns a function that waits for it. perform does the actual
// work, and is called once all ranks have started the same operation.
func (g *Group) startCollective(ctx context.Context, op collective.Op, v trainer.Floats, perform func(context.Context) error) (wait func() error, err error) {
	op.Length = uint64(v.Len())
	if op.Offset, err = g.ranks.Offset(v); err != nil {
		return nil, err
	}
	n, err := g.ranks.Start(&agreement.Call{Ctx: ctx, Op: op, Perform: func(seq uint64) error {
		return g.runWithTimeout(op, seq, perform)
	}})
	if err != nil {
		return nil, err
	}
	return func() error { return g.ranks.Wait(n) }, nil
}

// runWithTimeout calls perform to execute op, subject to Config.Timeout. All ranks must have started op. seq is its
// sequence number, for error messages. Any error aborts the group.
func (g *Group) runWithTimeout(op collective.Op, seq uint64, perform func(context.Context) error) error {
	if !g.ranks.IsHealthy() {
		return g.ranks.Err()
	}
	ctx, done := g.withCancelOnFailure(context.Background())
	defer done()
	if g.cfg.Timeout > 0 {
		ctx, done = context.WithTimeoutCause(ctx, g.cfg.Timeout, fmt.Errorf("the collective operation did not "+
			"finish within %v although all ranks called it; a rank may be suspended, or the network may be down: %w",
			g.cfg.Timeout, context.DeadlineExceeded))
		defer done()
	}
	err := perform(ctx)
	if err != nil {
		err = g.failWithRootCause(fmt.Errorf("mpi: %v (call %d): %w", op, seq, err))
	}
	return err
}

// abortGracePeriod is how long an in-flight collective operation may keep running after the group has failed. It can
// still succeed if all ranks are taking part.
const abortGracePeriod = 200 * time.Millisecond

// withCancelOnFailure derives a context from ctx that is canceled once the group has failed and abortGracePeriod has
// passed. If a rank has died, it is canceled immediately, because mpirun will soon kill the remaining ranks.
func (g *Group) withCancelOnFailure(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(g.ranks.Context(), func() {
		rank, ok := errors.AsType[*rendezvous.RankError](g.Err())
		if !ok || rank.Words != "" {
			select {
			case <-time.After(abortGracePeriod):
			case <-ctx.Done():
			}
		}
		cancel()
	})
	return ctx, func() { stop(); cancel() }
}

// failWithRootCause aborts the group after a collective operation has failed with err, and returns the group's error.
// Unless err is a timeout, it first waits to learn whether a rank has died, and reports that instead.
func (g *Group) failWithRootCause(err error) error {
	if !errors.Is(err, context.DeadlineExceeded) && g.Size() > 1 {
		err = g.ranks.WaitForCause(err)
	}
	g.Fail(err)
	return g.Err()
}

// Fail aborts the group. Calls on this rank then return err, and calls on other ranks
// return an error that includes this rank's number and err. Fail does nothing if err
// is nil or the group has already failed.
//
// After a failure, Close does not finalize MPI, so the process should exit.
func (g *Group) Fail(err error) { g.ranks.Fail(err) }

// Close leaves the group. From then on, calls on other ranks that need this rank fail.
// Rank 0 waits up to Config.Timeout (5 s by default) for the others to leave, and
// returns an error that lists any that remain. Calling Close again does nothing.
//
// If a call is still pending, Close aborts the group and returns an error. If the group
// has failed, Close returns the cause, unless an earlier call has returned it.
func (g *Group) Close() (err error) {
	g.closeOnce.Do(func() { err = g.close() })
	return err
}

func (g *Group) close() error {
	errs := []error{g.ranks.Leave()}
	intact := g.ranks.IsHealthy()
	if g.local != nil {
		err := g.local.Close()
		if intact {
			errs = append(errs, err)
		}
	}
	if intact && g.crossMachine != nil {
		errs = append(errs, g.crossMachine.Free())
	}
	if intact && g.world != nil {
		errs = append(errs, g.world.Free())
	}
	if intact && g.ownsMPI {
		wait := cmp.Or(g.cfg.Timeout, 5*time.Second)
		ctx, cancel := context.WithTimeoutCause(context.Background(), wait, fmt.Errorf("mpi: not all ranks "+
			"finalized MPI within %v", wait))
		errs = append(errs, comm.Finalize(ctx))
		cancel()
	}
	return cmp.Or(append(errs, g.ranks.Close())...)
}
