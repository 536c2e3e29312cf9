package local

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/trainer/internal/collective"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

func (c Config) joinProcesses(ctx context.Context, w rendezvous.World) (*Group, error) {
	joining, cancel := ctx, context.CancelFunc(func() {})
	if c.Timeout > 0 {
		joining, cancel = context.WithTimeoutCause(ctx, c.Timeout, &TimeoutError{Ranks: []int{0}, Call: "join", After: c.Timeout})
	}
	defer cancel()
	store, err := rendezvous.Join(joining, w)
	if err != nil {
		return nil, err
	}
	p := &process{store: store, closing: make(chan struct{})}
	if p.memory, err = shareMemory(joining, store); err != nil {
		if late := new(TimeoutError); errors.As(err, &late) {
			err = late
		} else {
			err = fmt.Errorf("local: rank %d: %w", w.Rank, err)
			select {
			case <-store.Failed(): // the memory is unavailable because rank 0 has exited
				err = store.Err()
			case <-time.After(time.Second):
			}
		}
		withSendTimeout(func() {
			p.sendFailure(err)
			store.Close()
		})
		return nil, err
	}
	g := newGroup(w.Rank, w.Size, p.Barrier, p.arenas, p)
	g.processes, g.timeout = true, c.Timeout
	p.watching.Go(func() {
		select {
		case <-store.Failed():
			g.fail(cmp.Or(g.timeoutError(), store.Err()))
		case <-p.closing:
		}
	})
	if err = g.exchangePIDs(ctx); err == nil {
		err = p.mem.CloseFile() // all ranks have mapped the memory by now
	}
	if err != nil {
		g.Fail(err)
		g.Close()
		return nil, err
	}
	return g, nil
}

// exchangePIDs gathers the process IDs of all ranks into g.pids. It is the group's first collective operation.
func (g *Group) exchangePIDs(ctx context.Context) error {
	var all [][]byte
	mine := binary.LittleEndian.AppendUint64(nil, uint64(os.Getpid()))
	op := collective.Op{Kind: collective.Join, Length: uint64(len(mine))}
	if err := g.allGather(call{ctx: ctx, Op: op, mine: mine, all: &all}, 0); err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, pid := range all {
		g.pids = append(g.pids, int(binary.LittleEndian.Uint64(pid)))
	}
	return nil
}

// processBackend implements backend for ranks that run as separate processes.
type process struct {
	*memory
	store    *rendezvous.Store
	closing  chan struct{}
	watching sync.WaitGroup
}

// sendFailure reports err to the other ranks through the rendezvous store. A timeout is attributed to the first late
// rank, so that the launcher does not blame the rank that was waiting.
func (p *process) sendFailure(err error) {
	if late, ok := errors.AsType[*TimeoutError](err); ok {
		p.store.FailRank(late.Ranks[0], err)
		return
	}
	p.store.Fail(err)
}

func (p *process) close() error {
	close(p.closing)
	p.watching.Wait()
	return errors.Join(p.memory.close(), p.store.Close())
}
