package source

import (
	"context"
	"sync"
)

// mutex is held during requests, so a wait for it can be canceled.
type mutex struct {
	init  sync.Once
	taken chan struct{}
}

func (t *mutex) lock(ctx context.Context) error {
	t.init.Do(func() { t.taken = make(chan struct{}, 1) })
	select {
	case t.taken <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (t *mutex) unlock() { <-t.taken }
