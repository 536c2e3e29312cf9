package source

import (
	"context"
	"sync"
)

// memo keeps the results of slow calls by key. It doesn't keep errors.
type memo[V any] struct{ slots sync.Map }

type slot[V any] struct {
	mutex
	value *V
}

// get returns the value for a key. It calls fetch if there is none, or if the value is stale.
// Other calls with this key wait for that.
func (m *memo[V]) get(ctx context.Context, key string, stale *V, fetch func() (*V, error)) (*V, error) {
	stored, _ := m.slots.LoadOrStore(key, new(slot[V]))
	s := stored.(*slot[V])
	if err := s.lock(ctx); err != nil {
		return nil, err
	}
	defer s.unlock()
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
