package suite

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"github.com/shardfeed/shardfeed/internal/measuring/child"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// A rankPool keeps a group of ranks running, and executes benchmark operations on them on request.
type rankPool struct {
	requests chan request
	done     chan struct{}
	err      error // error returned by the ranks; set before done is closed
}

// A request tells the ranks which operation to run (Work, an index) and how many times (Times). If Times is 0, the
// ranks exit.
type request struct {
	Work, Times int
	cost        chan cost
}

// A setupFunc prepares the benchmark operations of one rank. All ranks in g run the same operation together. The rank
// calls cleanup when it exits.
type setupFunc func(ctx context.Context, g *local.Group) (ops []func(n int) error, cleanup func() error, err error)

// startGoroutines starts a pool with the given number of ranks, each running as a goroutine in this process.
func startGoroutines(ctx context.Context, ranks int, setup setupFunc) *rankPool {
	p := &rankPool{requests: make(chan request), done: make(chan struct{})}
	group := local.Spawn(ctx, ranks, func(ctx context.Context, g *local.Group) error { return p.serve(ctx, g, setup) })
	go func() {
		p.err = group.Wait()
		close(p.done)
	}()
	return p
}

// canRunRanksAsProcesses reports whether the benchmarks can start ranks as separate processes. On Windows, processes
// cannot join a group.
func (c Config) canRunRanksAsProcesses() bool { return c.Program != nil && runtime.GOOS != "windows" }

// startProcesses starts two ranks: one in this process, and one in a process
// that runs program. Both execute t.
func startProcesses(ctx context.Context, program []string, t task) *rankPool {
	p := &rankPool{requests: make(chan request), done: make(chan struct{})}
	go func() {
		p.err = p.runProcesses(ctx, program, t)
		close(p.done)
	}()
	return p
}

func (p *rankPool) runProcesses(ctx context.Context, program []string, t task) error {
	dir, err := os.MkdirTemp("", "shardfeed-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	t.File = filepath.Join(dir, "ranks")
	other := child.ForTask(program, t)
	if err := other.Start(ctx); err != nil {
		return err
	}
	err = joinPair(ctx, t.File, 0, func(ctx context.Context, g *local.Group) error { return p.serve(ctx, g, t.prepareRank) })
	if err != nil {
		other.Stop()
	}
	return errors.Join(err, other.Wait())
}

// joinPair joins a two-rank group through the given rendezvous file, calls f, and closes the group.
func joinPair(ctx context.Context, file string, rank int, f func(context.Context, *local.Group) error) error {
	g, err := local.Join(ctx, rendezvous.World{Rank: rank, Size: 2, LocalRank: rank, LocalSize: 2, File: file})
	if err != nil {
		return err
	}
	if err = f(ctx, g); err != nil {
		g.Fail(err)
	}
	return errors.Join(err, g.Close())
}

// serve is the main loop of a rank. Rank 0 receives each request and broadcasts it, and then all ranks execute it.
func (p *rankPool) serve(ctx context.Context, g *local.Group, setup setupFunc) (err error) {
	ops, cleanup, err := setup(ctx, g)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cleanup()) }()
	for {
		var r request
		var message []byte
		if g.Rank() == 0 {
			select {
			case r = <-p.requests: // zero if the channel is closed
			case <-g.Failed():
				return g.Err()
			}
			message, _ = json.Marshal(r)
		}
		all, err := g.AllGather(ctx, message)
		if err != nil {
			return err
		}
		if err := json.Unmarshal(all[0], &r); err != nil {
			return fmt.Errorf("internal error: cannot parse the benchmark request sent by rank 0: %w", err)
		}
		if r.Times == 0 {
			return nil
		}
		w := startStopwatch()
		if err := ops[r.Work](r.Times); err != nil {
			return err
		}
		if g.Rank() == 0 {
			r.cost <- w.stop()
		}
	}
}

// op returns an op that runs the operation with the given index on all ranks. If a rank fails, the op returns that
// rank's error.
func (p *rankPool) op(index int) op {
	return func(n int) (cost, error) {
		r := request{index, n, make(chan cost, 1)}
		select {
		case p.requests <- r:
		case <-p.done:
			return cost{}, p.exitError()
		}
		select {
		case spent := <-r.cost:
			return spent, nil
		case <-p.done:
			return cost{}, p.exitError()
		}
	}
}

// exitError returns the error to report when the ranks have exited before stop was called.
func (p *rankPool) exitError() error {
	if p.err != nil {
		return p.err
	}
	return errors.New("the ranks exited unexpectedly during the measurement")
}

// stop shuts down the ranks and returns any error that they reported. It must be called exactly once.
func (p *rankPool) stop() error {
	close(p.requests)
	<-p.done
	return p.err
}
