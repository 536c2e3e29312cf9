package cache

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/timing"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
)

// pieces are the chunks of a table as its readers see them. A reader takes open pieces by counting
// itself as their user. It asks the keeper for the others.
type pieces struct {
	set    *dataset
	cached bool // whether all were in the cache when the table was opened
	parts  *mapped.Parts
	users  []atomic.Int32               // of each piece, plus isOpen
	whole  atomic.Pointer[mapped.Table] // has all pieces, or is nil: it is faster
	sets   sync.Pool                    // of *pieceSet

	at    position
	moved chan struct{}      // wakes the keeper
	calls chan func(*keeper) // for the keeper's goroutine
	eager atomic.Bool        // whether the keeper must learn at once that pieces are released

	ctx    context.Context
	cancel context.CancelFunc
}

const isOpen = 1 << 30

// pieceSet is a set of pieces.
type pieceSet struct {
	list []int
	has  []bool
}

// of returns the pieces that have the rows. The caller puts the result into p.sets.
func (p *pieces) of(rows []int) *pieceSet {
	s, _ := p.sets.Get().(*pieceSet)
	if s == nil {
		s = &pieceSet{has: make([]bool, len(p.users))}
	}
	list, has, parts, end := s.list[:0], s.has, p.parts, uint(p.parts.Len())
	for _, row := range rows {
		if uint(row) >= end {
			continue // Read returns the error
		}
		if i := parts.At(row); !has[i] {
			has[i], list = true, append(list, i)
		}
	}
	for _, i := range list {
		has[i] = false
	}
	s.list = list
	return s
}

// read calls f while the pieces of a step are open.
func (p *pieces) read(ctx context.Context, step batch.Step, f func() error) error {
	if p.at.move(step) {
		select {
		case p.moved <- struct{}{}:
		default:
		}
	}
	s := p.of(step.Samples)
	defer p.sets.Put(s)
	if !p.take(s.list) {
		began := time.Now()
		err := p.await(ctx, s.list, &place{step.Epoch, step.Index})
		if timing.Add(p.ctx, timing.Blocked, began); err != nil {
			return err
		}
	}
	defer p.release(s.list)
	return f()
}

// hold opens some pieces until release is called. It makes the keeper fetch no others.
func (p *pieces) hold(ctx context.Context, needed []int) (release func(), err error) {
	if !p.take(needed) {
		if err := p.await(ctx, needed, nil); err != nil {
			return nil, err
		}
	}
	return func() { p.release(needed) }, nil
}

// take adds a user to some pieces, if all are open.
func (p *pieces) take(needed []int) bool {
	for k, i := range needed {
		if p.users[i].Add(1) < isOpen {
			p.addUser(needed[:k+1], -1)
			return false
		}
	}
	return true
}

func (p *pieces) addUser(needed []int, n int32) {
	for _, i := range needed {
		p.users[i].Add(n)
	}
}

// release undoes take and await.
func (p *pieces) release(needed []int) {
	if p.addUser(needed, -1); p.eager.Load() {
		defer timing.Add(p.ctx, timing.Blocked, time.Now())
		_ = p.call(func(k *keeper) { k.released(needed) }) // Close does the rest
	}
}

// await is like take, but waits until the pieces are open. If the disk is full, it waits a while
// for other programs to make room. step may be nil.
func (p *pieces) await(ctx context.Context, needed []int, step *place) (err error) {
	defer progress.StartWait(p.ctx)()
	var full time.Time
	for ctx.Err() == nil {
		r := &request{pieces: needed, step: step, done: make(chan error, 1)}
		if err := p.call(func(k *keeper) { k.add(r) }); err != nil {
			return err
		}
		select {
		case err = <-r.done:
		case <-ctx.Done():
			if p.call(func(k *keeper) { k.abandon(r) }) != nil {
				<-r.done // the keeper reads needed until then
			}
			return context.Cause(ctx)
		}
		if full.IsZero() {
			full = time.Now()
		}
		if !errors.Is(err, syscall.ENOSPC) || time.Since(full) > patience {
			return err
		}
		time.Sleep(slowTick)
	}
	return context.Cause(ctx)
}

// call runs f in the keeper's goroutine, unless that has ended.
func (p *pieces) call(f func(*keeper)) error {
	done := make(chan struct{})
	select {
	case p.calls <- func(k *keeper) { f(k); close(done) }:
		<-done
		return nil
	case <-p.ctx.Done():
		return mapped.ErrClosed
	}
}

// place names a step.
type place struct{ epoch, index int }

// position says how far the readers have come.
type position struct {
	mu    sync.Mutex // held for a few comparisons
	begun bool
	last  place
	lag   int   // the most steps that a reader was behind last
	alarm place // from which on the keeper has work
}

// move notes that a step is being read, and reports whether to wake the keeper.
func (p *position) move(step batch.Step) (wake bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch behind := p.last.index - step.Index; {
	case !p.begun:
	case step.Epoch == p.last.epoch && behind >= 0 && behind <= late:
		p.lag = max(p.lag, behind)
		return false
	case step.Epoch == p.last.epoch-1 && behind < 0 && p.last.index < late:
		return false // one of the last steps of its epoch
	}
	p.begun, p.last = true, place{step.Epoch, step.Index}
	return step.Epoch != p.alarm.epoch || step.Index >= p.alarm.index
}

func (p *position) get() (last place, lag int, begun bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.last, p.lag, p.begun
}

func (p *position) wakeAt(alarm place) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.alarm = alarm
}

// reset forgets the steps of an earlier order.
func (p *position) reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.begun, p.lag, p.alarm = false, 0, place{}
}
