package mapped

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"
)

// watch notices files that are rewritten in place. On a mount, a stat for each read would double the requests. So
// a reader looks at all files if an interval has passed since the last look, and other readers wait for it.
type watch struct {
	began    time.Time
	interval time.Duration
	dir      string // the base for relative names, since the process may change its directory

	mu   sync.Mutex
	last atomic.Int64 // the time from began to the last look
}

// newWatch returns a watch that looks once a second, but at no more than 100 files a second.
func newWatch(files int) *watch {
	dir, _ := os.Getwd() // without one, no relative name can be opened
	return &watch{began: time.Now(), interval: time.Duration(max(100, files)) * 10 * time.Millisecond, dir: dir}
}

func (w *watch) isDue(now time.Time) bool {
	return w != nil && now.Sub(w.began) >= time.Duration(w.last.Load())+w.interval
}

// recheck looks at the files, if that is due. Rows of those that have changed then fail.
func (t *Table) recheck(ctx context.Context, now time.Time) error {
	w := t.watch
	if !w.isDue(now) {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.isDue(now) {
		return nil
	}
	err := t.requests.For(ctx, len(t.shards), 1, func(ctx context.Context, i int) error {
		path := t.shards[i].Name
		if !filepath.IsAbs(path) {
			path = w.dir + string(filepath.Separator) + path
		}
		return t.requests.Do(ctx, path, 0, func() error {
			t.shards[i].Recheck(path)
			return nil
		})
	})
	if err == nil {
		w.last.Store(int64(time.Since(w.began)))
	}
	return err
}
