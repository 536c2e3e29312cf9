// Package claim prevents goroutines from using a model or a layer concurrently.
//
// A pass is one run of a batch through a model. Models and layers store the intermediate values of the current pass,
// so concurrent passes would produce wrong results. Each pass therefore claims (locks) its model first, and then all
// of its layers at once. If another pass holds any of them, it waits.
//
// Training passes are an exception. They may be waiting for other ranks, as in SyncBatchNorm, so a rank that waited
// for one could deadlock. A conflict with a training pass is therefore an error. Only inference on the same model
// waits, because it cannot come from another rank.
package claim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
)

// Holder acquires exclusive use of one model and its layers. The zero value is ready to use. It contains no mutex, so
// a model can be copied while it is idle.
type Holder struct {
	claimed []any // layers held by the current forward and backward pass
}

// pass identifies one training or inference run of a model on a batch.
type pass struct {
	holder *Holder
	train  bool
}

// waiter is a training or inference pass that is blocked until the model or layers that it needs are free.
type waiter struct {
	pass
	resources []any
	result    chan error
}

var (
	mu      sync.Mutex
	owners  = map[any]pass{} // maps each layer or Holder in use to the pass that holds it
	waiters []*waiter        // blocked passes, in order of arrival
)

// Begin acquires exclusive use of the model for a training or inference pass. On success, the caller must call End.
func (h *Holder) Begin(ctx context.Context, train bool) error {
	mu.Lock()
	return pass{h, train}.acquireAndUnlock(ctx, []any{h})
}

// Claim acquires exclusive use of layers, which must be pointers, until End is called. Call it only once after Begin,
// so that it never blocks while already holding layers.
func (h *Holder) Claim(ctx context.Context, layers []any) error {
	mu.Lock()
	return owners[h].acquireAndUnlock(ctx, layers)
}

// TryClaim acquires exclusive use of one additional layer. If another model is using the layer, it returns an error
// instead of waiting.
func (h *Holder) TryClaim(layer any) error {
	mu.Lock()
	defer mu.Unlock()
	owner, used := owners[layer]
	if used && owner.holder != h {
		return sharedLayerError(layer)
	}
	if !used {
		owners[h].takeOwnership(layer)
	}
	return nil
}

// End releases the model and its layers, and hands them over to any goroutines waiting for them.
func (h *Holder) End() {
	mu.Lock()
	defer mu.Unlock()
	for _, layer := range h.claimed {
		delete(owners, layer)
	}
	h.claimed = h.claimed[:0]
	delete(owners, h)
	waiters = slices.DeleteFunc(waiters, func(w *waiter) bool {
		done, err := w.tryAcquire(w.resources)
		if done {
			w.result <- err
		}
		return done
	})
}

// acquireAndUnlock acquires all of the resources (layers or Holders) for p, waiting if necessary. The caller must
// hold mu, which is unlocked on return.
func (p pass) acquireAndUnlock(ctx context.Context, resources []any) error {
	done, err := p.tryAcquire(resources)
	if done {
		mu.Unlock()
		return err
	}
	w := &waiter{p, slices.Clone(resources), make(chan error, 1)}
	waiters = append(waiters, w)
	mu.Unlock()
	select {
	case err := <-w.result:
		return err
	case <-ctx.Done():
	}
	mu.Lock()
	defer mu.Unlock()
	i := slices.Index(waiters, w)
	if i < 0 {
		return <-w.result // End resolved the request before it could be withdrawn
	}
	waiters = slices.Delete(waiters, i, i+1)
	return context.Cause(ctx)
}

// tryAcquire acquires either all of the resources (layers or Holders) or none. done is false if the caller must wait
// and retry. A conflict with a training pass that is unsafe to wait for is returned as an error.
func (p pass) tryAcquire(resources []any) (done bool, err error) {
	free := true
	for _, resource := range resources {
		owner, used := owners[resource]
		if owner.train && owner.holder != p.holder {
			return true, sharedLayerError(resource)
		}
		if owner.train && p.train {
			return true, errors.New("two goroutines are training the same model concurrently; " +
				"create a separate model for each rank inside the function passed to Spawn")
		}
		free = free && !used
	}
	if free {
		for _, resource := range resources {
			p.takeOwnership(resource)
		}
	}
	return free, nil
}

// takeOwnership records p as the owner of resource, which is either a layer or p.holder.
func (p pass) takeOwnership(resource any) {
	owners[resource] = p
	if resource != p.holder {
		p.holder.claimed = append(p.holder.claimed, resource)
	}
}

func sharedLayerError(layer any) error {
	return fmt.Errorf("layer %T is stateful and is already in use by another model; "+
		"create separate layers for each model and rank inside the function passed to Spawn", layer)
}
