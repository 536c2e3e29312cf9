package source

import (
	"context"
	"sync"
)

// turn is a mutex that is held during requests, so a wait for it can be canceled.
type turn struct {
	init  sync.Once
	taken chan struct{}
}

func (t *turn) lock(ctx context.Context) error {
	t.init.Do(func() { t.taken = make(chan struct{}, 1) })
	select {
	case t.taken <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (t *turn) unlock() { <-t.taken }
