package remote

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

// Mutex is a lock whose Lock method can be canceled through a context, so it is safe to hold during a slow request.
// The zero value is unlocked.
type Mutex struct {
	init sync.Once
	sem  *semaphore.Weighted
}

// Lock acquires the lock, or returns an error if ctx is done first.
func (m *Mutex) Lock(ctx context.Context) error {
	m.init.Do(func() { m.sem = semaphore.NewWeighted(1) })
	if m.sem.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	return nil
}

// Unlock releases the lock.
func (m *Mutex) Unlock() { m.sem.Release(1) }
