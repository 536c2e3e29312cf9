package source

import (
	"context"
	"sync"
)

// memo keeps the results of slow calls by key. It doesn't keep errors.
type memo[V any] struct{ slots sync.Map }

type slot[V any] struct {
	lock  chan struct{} // has an element while it is held; a wait for it can be canceled
	value *V
}

// get returns the value for a key. It calls fetch if there is none, or if the value is stale.
// Other calls with this key wait for that.
func (m *memo[V]) get(ctx context.Context, key string, stale *V, fetch func() (*V, error)) (*V, error) {
	stored, _ := m.slots.LoadOrStore(key, &slot[V]{lock: make(chan struct{}, 1)})
	s := stored.(*slot[V])
	select {
	case s.lock <- struct{}{}:
		defer func() { <-s.lock }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if s.value == nil || s.value == stale {
		s.value = nil
		value, err := fetch()
		if err != nil {
			return nil, err
		}
		s.value = value
	}
	return s.value, nil
}

func (m *memo[V]) forget(key string) { m.slots.Delete(key) }
