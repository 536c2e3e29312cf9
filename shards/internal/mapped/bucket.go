package mapped

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// A bucket mount fetches megabytes for each row that is read in place. So the files are copied to the cache when their
// first row is needed, if the context of Open offers that. Otherwise the table warns once the mount holds up its readers.

// useCopies copies the files of some samples, unless that was done.
func (r *reader) useCopies(ctx context.Context, samples []int) error {
	var files []*ipcfile.File
	for k, n := 0, (run{}); k < len(samples) && r.copies != nil; k += n.rows {
		if err := r.find(samples[k:], &n); err != nil {
			return err
		}
		if file := n.record.file; file.LacksCopy() && !slices.Contains(files, file) {
			files = append(files, file)
		}
	}
	if files == nil {
		return nil
	}
	return r.copyFiles(ctx, files)
}

// copyFiles copies some files side by side. It fails only if ctx ends.
func (t *Table) copyFiles(ctx context.Context, files []*ipcfile.File) error {
	return parallel.For(ctx, len(files), source.CopiedAtOnce, func(ctx context.Context, i int) error {
		files[i].UseCopy(ctx, t.copies)
		return context.Cause(ctx)
	})
}

// longWait is how long readers wait for a bucket mount, without a pause, before the table warns.
const longWait = time.Second

// bucketWait is the latest stretch of time in which some reader was always waiting for a bucket mount. A loader pauses
// as soon as it is ahead of its loop, so a long stretch means that the loop waits too.
type bucketWait struct {
	mu           sync.Mutex
	began, ended time.Time
	warned       bool
}

// add adds a wait, and reports whether it is time for the warning.
func (w *bucketWait) add(began, ended time.Time) (warn bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if pause := began.Sub(w.ended); pause > ended.Sub(began)/8 || began.Before(w.began) {
		w.began = began
	}
	w.ended = ended
	warn = !w.warned && ended.Sub(w.began) >= longWait
	w.warned = w.warned || warn
	return warn
}

// waitedForBucket notes that a reader has waited for a file on a bucket mount until now.
func (t *Table) waitedForBucket(file string, began time.Time) {
	if t.bucket.add(began, time.Now()) && t.opts.Warn != nil {
		t.opts.Warn([]string{file + " is read in place from a bucket mount, " +
			"which slows down loading by fetching far more data than needed; " +
			`open the bucket's URL instead, such as s3://BUCKET/PATH, with Config.Order="streaming:auto"; ` +
			"with rclone or gcsfuse, a cache large enough for all files also helps"})
	}
}

// largeDownload is the size from which it matters that blobfuse2 downloads all of a table's files.
const largeDownload = 64 << 20

// blobfuseWarnings returns a warning if the table maps much data from blobfuse2. Its downloads happen while the files are
// opened, so no reader waits for them, and the mount doesn't show whether it is in streaming mode.
func (t *Table) blobfuseWarnings(ctx context.Context) []string {
	file := t.shards[0].OnBucket()
	if file == "" || t.Bytes() < largeDownload || !source.MountOf(ctx, file).Blobfuse {
		return nil
	}
	return []string{fmt.Sprintf("the files in %s are memory-mapped from a blobfuse2 mount, whose file cache downloads each file completely "+
		"before any row of it can be read; to start sooner, open the container's URL instead, such as az://CONTAINER/PATH, "+
		`with Config.Order="streaming:auto"`, filepath.Dir(file))}
}
