package source

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

// mutex is a lock that may be held during a request, so its waiters give up when their context ends.
// The zero value is unlocked.
type mutex struct {
	init sync.Once
	sem  *semaphore.Weighted
}

func (m *mutex) lock(ctx context.Context) error {
	m.init.Do(func() { m.sem = semaphore.NewWeighted(1) })
	if m.sem.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	return nil
}

func (m *mutex) unlock() { m.sem.Release(1) }
