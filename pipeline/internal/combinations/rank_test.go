package combinations

import (
	"context"
	"errors"
	"iter"
	"reflect"
	"strings"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file runs one rank of one launch.

// refusingDevice is a device that pins only a few buffers.
type refusingDevice struct {
	*pinned.Host
	left atomic.Int32
}

func (d *refusingDevice) AllocHost(n int) ([]byte, error) {
	if d.left.Add(-1) < 0 {
		return nil, errors.New("out of pinned memory")
	}
	return d.Host.AllocHost(n)
}

type rank struct {
	*pipeline.Pipeline
	host        *pinned.Host
	pool        *pinned.Pool
	epoch, skip int
	broken      atomic.Bool
}

func (r *trial) openRank(l Launch, global, i int, allowChanges bool) *rank {
	k, cfg := &rank{host: pinned.NewHost()}, r.config(l, global, i, false)
	cfg.AllowChanges = allowChanges
	if inner := cfg.Transform; l.Stop == "error" || l.Stop == "crash" { // the transform fails once the loop has stopped
		cfg.Transform = func(ctx context.Context, b *batch.Batch) (*batch.Batch, error) {
			if k.broken.Load() && l.Stop == "crash" {
				panic(errStop)
			} else if k.broken.Load() {
				return nil, errStop
			} else if inner != nil {
				return inner(ctx, b)
			}
			return b, nil
		}
	}
	var dev pinned.Device = k.host
	if l.Pool == "refusing" {
		d := &refusingDevice{Host: k.host}
		d.left.Store(int32(l.Depth))
		dev = d
	}
	if k.pool = pinned.NewPool(dev, pinned.PoolConfig{Poison: true, Limit: map[string]int{"limit": 64 << 20, "tight": 2 << 10 << l.Depth}[l.Pool]}); l.Pool != "" {
		cfg.Alloc = k.pool
	}
	p, err := r.open(cfg, false)
	if k.Pipeline = p; err != nil {
		k.close()
		endIfRefused("open", err)
	}
	return k
}

func (k *rank) close() {
	var err error
	if k.Pipeline != nil {
		err = k.Pipeline.Close()
	}
	if err = errors.Join(err, k.pool.Close(), k.host.Close()); err != nil {
		fail("close: "+errorKind(err), "%v", err)
	}
}

// source returns the batches of a rank, read in the way that the launch says.
func (k *rank) source(l Launch, from sampler.Cursor) pinned.Source {
	switch l.Wrap {
	case "from":
		if l.Skip == 0 {
			return func(ctx context.Context, _, _, end int) iter.Seq2[*batch.Batch, error] { return k.From(ctx, from, end) }
		}
	case "epoch":
		return k.epochByEpoch
	case "loader":
		k.Seek(k.epoch, k.skip)
		return loader.New(k.Plan(), k.Read, handle.MustEngine[handle.Engine](k).LoaderConfig()).Epochs
	case "map", "move", "map+feeder":
		return func(ctx context.Context, first, skip, end int) iter.Seq2[*batch.Batch, error] {
			inner := func(ctx context.Context) iter.Seq2[*batch.Batch, error] { return k.Epochs(ctx, first, skip, end) }
			return loader.Map(ctx, inner, func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
				if l.Wrap == "move" {
					return b.Move(k.pool)
				}
				return b, nil
			}, loader.Config{Workers: l.Workers, Prefetch: l.Depth - 1})
		}
	}
	return k.Epochs
}

func (k *rank) epochByEpoch(ctx context.Context, first, skip, end int) iter.Seq2[*batch.Batch, error] {
	return func(yield func(*batch.Batch, error) bool) {
		for epoch := first; epoch < end; epoch, skip = epoch+1, 0 {
			for b, err := range k.Epoch(ctx, epoch, skip) {
				if !yield(b, err) || err != nil {
					return
				}
			}
		}
	}
}

// batches yields the observations of a rank's batches.
func (r *trial) batches(ctx context.Context, k *rank, l Launch, from sampler.Cursor, yield func(observation, error) bool) {
	if l.Wrap == "chunk" {
		r.chunkedBatches(ctx, k, l, yield)
		return
	}
	source := k.source(l, from)
	if strings.HasSuffix(l.Wrap, "feeder") {
		feeder := pinned.NewFeeder(source, k.host, pinned.FeederConfig{Depth: l.Depth})
		defer func() { endIfRefused("close feeder", feeder.Close()) }()
		source = feeder.Epochs
	}
	var held *batch.Batch
	var heldRows []row
	release := func() {
		if held != nil {
			defer held.Release()
			if now := rowsOf(held, r.packed); !reflect.DeepEqual(now, heldRows) {
				fail("a retained batch changed", "%v became %v", heldRows, now)
			}
		}
	}
	defer release()
	for b, err := range source(ctx, k.epoch, k.skip, endEpoch(k.Pipeline)) {
		if err != nil {
			yield(observation{}, err)
			return
		}
		if l.Wrap == "retain" {
			release()
			b.Retain()
			held, heldRows = b, rowsOf(b, r.packed)
		}
		if !yield(r.observe(b, false), nil) {
			return
		}
	}
}

// chunkedBatches is like batches, but observes the batches in a loader.Mapper, and passes the results through ChunkBy.
func (r *trial) chunkedBatches(ctx context.Context, k *rank, l Launch, yield func(observation, error) bool) {
	inner := func(ctx context.Context) iter.Seq2[*batch.Batch, error] {
		return k.Epochs(ctx, k.epoch, k.skip, endEpoch(k.Pipeline))
	}
	observe := func(_ context.Context, b *batch.Batch) (observation, error) { return r.observe(b, false), nil }
	copies := loader.NewMapper(inner, observe, loader.Config{Workers: l.Workers, Prefetch: l.Depth - 1})
	limits := batch.Limits[observation]{MaxItems: 1 + l.Depth, MaxCost: 9, Cost: func(s observation) int { return len(s.rows) }}
	for group, err := range batch.ChunkBy(copies.All, limits)(ctx) {
		if err != nil {
			yield(observation{}, err)
			return
		}
		for _, s := range group {
			if !yield(s, nil) {
				return
			}
		}
	}
}

// checkAfterStop checks what a loop receives after it was told to stop.
func checkAfterStop(l Launch, s observation, err error) {
	if err == nil {
		if l.Stop == "cancel" && l.Wrap != "chunk" {
			fail("a batch after cancel", "%+v", s.Step)
		}
		return
	}
	isCrash := l.Stop == "crash" && strings.Contains(err.Error(), errStop.Error())
	isStop := errors.Is(err, errStop) || errors.Is(err, pipeline.ErrClosed)
	if !isCrash && !isStop && !documented.MatchString(err.Error()) {
		fail("error after "+l.Stop, "%v", err)
	}
}

var errStop = errors.New("the loop stopped")

// play runs a rank until isLast returns true, and stops it in the way that the launch says.
func (r *trial) play(k *rank, l Launch, from sampler.Cursor, isLast func(n int, s observation) bool) (all []observation, saved sampler.Cursor, stopped bool) {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	func() {
		defer func() {
			p := recover()
			if used := k.pool.Stats().InUse; used > 0 {
				fail("slabs in use after the loop", "%d, after %v", used, p)
			}
			if p != nil && p != errStop {
				panic(p)
			}
		}()
		r.batches(ctx, k, l, from, func(s observation, err error) bool {
			if stopped {
				checkAfterStop(l, s, err)
				return err == nil
			}
			if endIfRefused("read", err); s.problem != nil {
				panic(*s.problem)
			}
			if all = append(all, s); !isLast(len(all), s) {
				return true
			}
			if stopped = true; !l.LateCursor {
				saved = k.Cursor(s.Step)
			}
			switch l.Stop {
			case "cancel":
				cancel(errStop)
			case "close":
				endIfRefused("close", k.Close())
			case "panic":
				panic(errStop)
			case "error", "crash":
				k.broken.Store(true)
			}
			return l.Stop != ""
		})
	}()
	if stopped && l.LateCursor {
		saved = k.Cursor(all[len(all)-1].Step)
	}
	return all, saved, stopped
}
