package remote

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

// Mutex is a lock that may be held during a request, so its waiters give up when their context ends.
// The zero value is unlocked.
type Mutex struct {
	init sync.Once
	sem  *semaphore.Weighted
}

// Lock waits for the lock. It fails if ctx ends first.
func (m *Mutex) Lock(ctx context.Context) error {
	m.init.Do(func() { m.sem = semaphore.NewWeighted(1) })
	if m.sem.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	return nil
}

// Unlock releases the lock.
func (m *Mutex) Unlock() { m.sem.Release(1) }
