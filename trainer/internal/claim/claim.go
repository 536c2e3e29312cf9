// Package claim keeps goroutines from using a model or a layer at the same time.
//
// Models and layers keep the values of the running pass in their own memory, so
// two passes at once would give wrong results. Therefore a pass first claims its
// model, and then all its layers at once. If another pass has one of them, it
// waits for its turn.
//
// The exception is a pass that trains. It may itself be waiting for other ranks,
// as SyncBatchNorm does, so a rank that waited for it could deadlock. Meeting
// such a pass is an error. Only a prediction of the same model waits for it,
// since that can't come from another rank.
package claim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
)

// Holder makes the claims of one model. The zero Holder is ready. It has no
// lock of its own, so a model can be copied between passes.
type Holder struct {
	claimed []any // the layers of the running pass
}

// pass is a pass through a model.
type pass struct {
	holder *Holder
	train  bool
}

// waiter is a pass that waits for its turn.
type waiter struct {
	pass
	wanted []any
	answer chan error
}

var (
	mu      sync.Mutex
	owners  = map[any]pass{} // of the layers and Holders in use
	waiters []*waiter        // in order of arrival
)

// Begin claims the model for a pass. Unless it fails, the caller must call End.
func (h *Holder) Begin(ctx context.Context, train bool) error {
	mu.Lock()
	return pass{h, train}.takeAndUnlock(ctx, []any{h})
}

// Claim claims layers for the running pass. They must be pointers. A pass calls
// it once, so that it never waits while it has layers.
func (h *Holder) Claim(ctx context.Context, layers []any) error {
	mu.Lock()
	return owners[h].takeAndUnlock(ctx, layers)
}

// TryClaim claims one more layer for the running pass. It fails instead of
// waiting.
func (h *Holder) TryClaim(layer any) error {
	mu.Lock()
	defer mu.Unlock()
	owner, used := owners[layer]
	if used && owner.holder != h {
		return errShared(layer)
	}
	if !used {
		owners[h].own(layer)
	}
	return nil
}

// End ends the pass, and hands its model and layers to the passes that wait.
func (h *Holder) End() {
	mu.Lock()
	defer mu.Unlock()
	for _, layer := range h.claimed {
		delete(owners, layer)
	}
	h.claimed = h.claimed[:0]
	delete(owners, h)
	waiters = slices.DeleteFunc(waiters, func(w *waiter) bool {
		decided, err := w.try(w.wanted)
		if decided {
			w.answer <- err
		}
		return decided
	})
}

// takeAndUnlock claims all of wanted, and waits if it must. The caller has
// locked mu.
func (p pass) takeAndUnlock(ctx context.Context, wanted []any) error {
	decided, err := p.try(wanted)
	if decided {
		mu.Unlock()
		return err
	}
	w := &waiter{p, slices.Clone(wanted), make(chan error, 1)}
	waiters = append(waiters, w)
	mu.Unlock()
	select {
	case err := <-w.answer:
		return err
	case <-ctx.Done():
	}
	mu.Lock()
	defer mu.Unlock()
	i := slices.Index(waiters, w)
	if i < 0 {
		return <-w.answer // its turn came first
	}
	waiters = slices.Delete(waiters, i, i+1)
	return context.Cause(ctx)
}

// try claims all of wanted, or nothing. If the pass must wait, decided is false.
func (p pass) try(wanted []any) (decided bool, err error) {
	free := true
	for _, thing := range wanted {
		owner, used := owners[thing]
		if owner.train && owner.holder != p.holder {
			return true, errShared(thing)
		}
		if owner.train && p.train {
			return true, errors.New("two goroutines are training the same model concurrently; " +
				"create a separate model for each rank inside the function passed to Spawn")
		}
		free = free && !used
	}
	if free {
		for _, thing := range wanted {
			p.own(thing)
		}
	}
	return free, nil
}

// own makes p the owner of a layer or of its Holder.
func (p pass) own(thing any) {
	owners[thing] = p
	if thing != p.holder {
		p.holder.claimed = append(p.holder.claimed, thing)
	}
}

func errShared(layer any) error {
	return fmt.Errorf("layer %T is stateful and is already in use by another model; "+
		"create separate layers for each model and rank inside the function passed to Spawn", layer)
}
