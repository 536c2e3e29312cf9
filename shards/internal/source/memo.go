package source

import (
	"context"
	"sync"
)

// memo keeps the results of slow calls by key. It doesn't keep errors.
type memo[V any] struct{ entries sync.Map }

type memoEntry[V any] struct {
	mutex
	value *V
}

// get returns the value for a key. It calls fetch if there is none, or if the value is stale.
// Other calls with this key wait for that.
func (m *memo[V]) get(ctx context.Context, key string, stale *V, fetch func() (*V, error)) (*V, error) {
	stored, _ := m.entries.LoadOrStore(key, new(memoEntry[V]))
	s := stored.(*memoEntry[V])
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

func (m *memo[V]) forget(key string) { m.entries.Delete(key) }
