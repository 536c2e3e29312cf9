package remote

import (
	"context"
	"sync"
)

// Memo caches the results of slow calls by key. Errors are not cached.
type Memo[V any] struct{ entries sync.Map }

type memoEntry[V any] struct {
	Mutex
	value *V
}

// Get returns the cached value for key. It calls fetch if there is none, or if the cached pointer equals stale.
// Concurrent calls with the same key wait for that fetch.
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
