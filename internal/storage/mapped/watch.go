package mapped

import (
	"context"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// fileWatcher schedules the checks for files that are rewritten in place. Calling stat on every read would double the
// number of requests to a remote mount. Instead, one reader checks all files once per interval, while the other
// readers wait.
type fileWatcher struct {
	start    time.Time
	interval time.Duration
	dir      string // base directory for relative paths, in case the working directory changes

	mu        sync.Mutex
	lastCheck atomic.Int64 // time of the last check, in nanoseconds since start
}

// newFileWatcher returns a watcher for the given number of files. Its interval is one second, or longer if needed to
// average at most 100 file checks per second.
func newFileWatcher(files int) *fileWatcher {
	dir, _ := os.Getwd() // without a working directory, relative paths cannot be opened anyway
	return &fileWatcher{start: time.Now(), interval: time.Duration(max(100, files)) * 10 * time.Millisecond, dir: dir}
}

func (w *fileWatcher) isDue(now time.Time) bool {
	return w != nil && now.Sub(w.start) >= time.Duration(w.lastCheck.Load())+w.interval
}

// checkForChanges checks whether any shard file has been modified, if the polling interval has elapsed. Later reads
// from a modified file return an error.
func (t *Table) checkForChanges(ctx context.Context, now time.Time) error {
	w := t.watcher
	if !w.isDue(now) {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.isDue(now) {
		return nil
	}
	err := t.requests.For(ctx, len(t.shards), 1, func(ctx context.Context, i int) error {
		path := slashpath.Resolve(w.dir, t.shards[i].Name)
		return t.requests.Do(ctx, path, 0, func() error {
			t.shards[i].Recheck(path)
			return nil
		})
	})
	if err == nil {
		w.lastCheck.Store(int64(time.Since(w.start)))
	}
	return err
}
