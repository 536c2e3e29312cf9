package remote

import (
	"context"
	"sync"
)

// Memo keeps the results of slow calls by key. It doesn't keep errors.
type Memo[V any] struct{ entries sync.Map }

type memoEntry[V any] struct {
	Mutex
	value *V
}

// Get returns the value for a key. It calls fetch if there is none, or if the value is stale.
// Other calls with this key wait for that.
func (m *Memo[V]) Get(ctx context.Context, key string, stale *V, fetch func() (*V, error)) (*V, error) {
	stored, _ := m.entries.LoadOrStore(key, new(memoEntry[V]))
	s := stored.(*memoEntry[V])
	if err := s.Lock(ctx); err != nil {
		return nil, err
	}
	defer s.Unlock()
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

// Forget removes the value for a key.
func (m *Memo[V]) Forget(key string) { m.entries.Delete(key) }
