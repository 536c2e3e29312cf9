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
	// Timeout limits every wait for other ranks: in Join, in a collective, and in
	// Close. With 0, Join waits up to 60 s, Close up to 5 s, and a collective
	// until its context ends.
	Timeout time.Duration
}

// Group is a trainer.Group in host memory. Its methods may be called from
// several goroutines, if calls begin in the same order on all ranks.
type Group struct {
	cfg      Config
	ranks    *agreement.Group
	machines [][]int      // the ranks of each machine
	at       location     // of this rank
	local    *local.Group // the ranks of this machine
	lane     *comm.Comm   // see connect
	world    *comm.Comm   // all ranks, for all-gathers; nil on one machine
	started  bool         // whether this group has started MPI

	closeOnce sync.Once
}

// location is the placement of a rank: its machine, and its number among the ranks there.
type location struct{ machine, number int }

// Join joins the group of the ranks that w describes. It returns when all ranks
// have joined, or when ctx has ended. If a rank fails, it calls Fail before
// Close.
//
// If the ranks are on several machines, Join starts MPI, unless it runs already,
// and Close ends it. MPI starts only once in a process: after Close, Join returns
// an error.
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
	ctx, done := g.outlast(ctx)
	defer done()
	if err := g.join(ctx, w); err != nil {
		g.Fail(err)
		err = g.Err() // if another rank has failed before, its error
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
	all, err := trainer.Gather(ctx, g.ranks, address{machine(), w.LocalRank}) // call 0, before those of the user
	if err != nil {
		return err
	}
	// Containers on one machine, and machines that a test simulates, look like one
	// machine on which some local ranks occur twice: the second ones are another
	// machine.
	type key struct {
		machine string
		again   int
	}
	seen, number := map[address]int{}, map[key]int{}
	for rank, a := range all {
		k := key{a.Machine, seen[a]}
		seen[a]++
		m, ok := number[k]
		if !ok {
			m = len(g.machines)
			number[k] = m
			g.machines = append(g.machines, nil)
		}
		if rank == g.Rank() {
			g.at = location{m, len(g.machines[m])}
		}
		g.machines[m] = append(g.machines[m], rank)
	}
	if err := g.share(ctx); err != nil || len(g.machines) == 1 {
		return err
	}
	if err := g.connect(ctx); err != nil {
		return err
	}
	g.local.ReduceAcross(g.lanes(), g.lane.AllReduce)
	return nil
}

// machine identifies the machine. Ranks that return the same text can share
// memory.
func machine() string {
	host, _ := os.Hostname()
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	processes, _ := os.Readlink("/proc/self/ns/pid")
	return fmt.Sprintf("%s %s %s", host, boot, processes)
}

// lanes returns the number of parts into which an all-reduce is divided: the
// smallest number of ranks on a machine.
func (g *Group) lanes() int {
	return len(slices.MinFunc(g.machines, func(a, b []int) int { return len(a) - len(b) }))
}

// connect starts MPI. It returns when all ranks have called it. A lane connects
// the ranks that have the same number on their machines. Each lane adds up one
// part of a vector.
func (g *Group) connect(ctx context.Context) error {
	ended := make(chan error, 1)
	go func() { // it hangs if a rank doesn't come
		ended <- func() (err error) {
			if g.started, err = comm.Init(); err != nil {
				return err
			}
			if _, size := comm.World(); size != g.Size() {
				return fmt.Errorf("MPI started %d processes, but the world size is %d; "+
					"start the ranks with the mpirun from the MPI installation that this program was built with", size, g.Size())
			}
			if g.world, err = comm.Split(0, g.Rank()); err != nil {
				return err
			}
			lane := g.at.number
			if lane >= g.lanes() {
				lane = -1
			}
			g.lane, err = comm.Split(lane, g.at.machine)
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

// share joins the group of the ranks on this machine.
func (g *Group) share(ctx context.Context) (err error) {
	size := len(g.machines[g.at.machine])
	w := rendezvous.World{Rank: g.at.number, Size: size, LocalRank: g.at.number, LocalSize: size}
	key := fmt.Sprint("mpi/machine/", g.at.machine)
	switch {
	case size == 1:
	case w.Rank == 0:
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return fmt.Errorf("mpi: %w", err)
		}
		defer l.Close()
		w.Addr, w.Token = l.Addr().String(), rand.Text()
		if w.ListenFD, err = duplicate(l.(*net.TCPListener)); err != nil {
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
			return fmt.Errorf("mpi: failed to decode the address of rank %d: %w", g.machines[g.at.machine][0], err)
		}
	}
	g.local, err = local.Join(ctx, w)
	return err
}

// duplicate returns a further file descriptor of l.
func duplicate(l *net.TCPListener) (fd int, err error) {
	raw, err := l.SyscallConn()
	if err != nil {
		return 0, err
	}
	var failed error
	err = raw.Control(func(of uintptr) { fd, failed = unix.FcntlInt(of, unix.F_DUPFD_CLOEXEC, 3) })
	return fd, cmp.Or(err, failed)
}

// Rank returns the number of this rank.
func (g *Group) Rank() int { return g.ranks.Rank() }

// Size returns the number of ranks.
func (g *Group) Size() int { return g.ranks.Size() }

// Failed returns a channel that is closed when the group fails. Err is the
// reason.
func (g *Group) Failed() <-chan struct{} { return g.ranks.Failed() }

// Err returns why the group has failed, or nil.
func (g *Group) Err() error { return g.ranks.Err() }

// Alloc returns n zeros, aligned to 64 bytes, for use in collectives. All ranks
// must make the same calls of Alloc; collectives check that. The memory stays
// valid after Close.
func (g *Group) Alloc(n int) (trainer.Floats, error) { return g.ranks.Alloc(n, g.local.Alloc) }

// AllReduce starts to replace v, which is memory from Alloc, by its sum over all
// ranks. The function wait does the work. v belongs to the group until it
// returns. If the group has failed, MPI may write to v even later.
//
// The sums of each machine are added up in an order that MPI chooses. All ranks
// get the same bits.
func (g *Group) AllReduce(ctx context.Context, v trainer.Floats) (wait func() error, err error) {
	return g.begin(ctx, collective.Op{Kind: collective.AllReduce}, v, func(ctx context.Context) error {
		wait, err := g.local.AllReduce(ctx, v)
		if err != nil {
			return err
		}
		return wait()
	})
}

// Broadcast copies the root's v to all ranks. v is memory from Alloc.
func (g *Group) Broadcast(ctx context.Context, v trainer.Floats, root int) error {
	if err := g.ranks.CheckRoot(root); err != nil {
		return err
	}
	from := slices.IndexFunc(g.machines, func(ranks []int) bool { return slices.Contains(ranks, root) })
	wait, err := g.begin(ctx, collective.Op{Kind: collective.Broadcast, Root: uint32(root)}, v, func(ctx context.Context) error {
		if g.at.machine == from {
			if err := g.local.Broadcast(ctx, v, slices.Index(g.machines[from], root)); err != nil {
				return err
			}
		}
		if len(g.machines) > 1 && g.at.number == 0 {
			if err := g.lane.Broadcast(ctx, v.Host, from); err != nil {
				return err
			}
		}
		if g.at.machine != from {
			return g.local.Broadcast(ctx, v, 0)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return wait()
}

// AllGather returns the bytes that each rank passed, by rank. Their lengths may
// differ. The caller owns the result. If the lengths are equal, and add up to more than
// 1 KiB, MPI moves the data. Otherwise it goes through rank 0.
func (g *Group) AllGather(ctx context.Context, mine []byte) (all [][]byte, err error) {
	return g.ranks.AllGather(ctx, mine)
}

// gather performs an all-gather of equal lengths; see agreement.Group.Gather.
func (g *Group) gather(c *agreement.Call, number uint64) (joined []byte, err error) {
	err = g.supervise(c.Op, number, func(ctx context.Context) error {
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

// begin starts a call. perform runs when all ranks have made it.
func (g *Group) begin(ctx context.Context, op collective.Op, v trainer.Floats, perform func(context.Context) error) (wait func() error, err error) {
	op.Length = uint64(v.Len())
	if op.Offset, err = g.ranks.Offset(v); err != nil {
		return nil, err
	}
	n, err := g.ranks.Start(&agreement.Call{Ctx: ctx, Op: op, Perform: func(number uint64) error {
		return g.supervise(op, number, perform)
	}})
	if err != nil {
		return nil, err
	}
	return func() error { return g.ranks.Wait(n) }, nil
}

// supervise performs a call that all ranks have made, within the timeout. An error ends the group.
func (g *Group) supervise(op collective.Op, number uint64, perform func(context.Context) error) error {
	if !g.ranks.Intact() {
		return g.ranks.Err()
	}
	ctx, done := g.outlast(context.Background())
	defer done()
	if g.cfg.Timeout > 0 {
		ctx, done = context.WithTimeoutCause(ctx, g.cfg.Timeout, fmt.Errorf("the collective operation did not "+
			"finish within %v although all ranks called it; a rank may be suspended, or the network may be down: %w",
			g.cfg.Timeout, context.DeadlineExceeded))
		defer done()
	}
	err := perform(ctx)
	if err != nil {
		err = g.blame(fmt.Errorf("mpi: %v (call %d): %w", op, number, err))
	}
	return err
}

// grace is how long a call may still take when the group fails. It may succeed,
// if all ranks take part in it.
const grace = 200 * time.Millisecond

// outlast returns a context that ends soon after the group has failed, or at
// once if a rank has died: mpirun kills the others soon.
func (g *Group) outlast(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(g.ranks.Alive(), func() {
		rank, ok := errors.AsType[*rendezvous.RankError](g.Err())
		if !ok || rank.Words != "" {
			select {
			case <-time.After(grace):
			case <-ctx.Done():
			}
		}
		cancel()
	})
	return ctx, func() { stop(); cancel() }
}

// blame ends the group because of err, the error of a call, and returns the
// reason. If a rank has died, that is the reason for errors of the others.
func (g *Group) blame(err error) error {
	if !errors.Is(err, context.DeadlineExceeded) && g.Size() > 1 {
		err = g.ranks.Reason(err)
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
	intact := g.ranks.Intact()
	if g.local != nil {
		if err := g.local.Close(); intact {
			errs = append(errs, err)
		}
	}
	if intact && g.lane != nil {
		errs = append(errs, g.lane.Free())
	}
	if intact && g.world != nil {
		errs = append(errs, g.world.Free())
	}
	if intact && g.started {
		wait := cmp.Or(g.cfg.Timeout, 5*time.Second)
		ctx, cancel := context.WithTimeoutCause(context.Background(), wait, fmt.Errorf("mpi: not all ranks "+
			"finalized MPI within %v", wait))
		errs = append(errs, comm.Finalize(ctx))
		cancel()
	}
	return cmp.Or(append(errs, g.ranks.Close())...)
}
