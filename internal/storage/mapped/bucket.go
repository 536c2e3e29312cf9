package mapped

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// A bucket mount fetches megabytes of data for each row that is read in place. If the context passed to Open allows
// it, each file is therefore copied to the cache when one of its rows is first needed. Otherwise the table issues a
// warning once the mount stalls its readers.

// ensureLocalCopies copies the files that contain the given samples from a mounted bucket to the local cache, if
// copying is enabled and they have not been copied yet.
func (r *batchReader) ensureLocalCopies(ctx context.Context, samples []int) error {
	var files []*ipcfile.File
	for k, run := 0, (rowRun{}); k < len(samples) && r.copies != nil; k += run.rows {
		if err := r.findRun(samples[k:], &run); err != nil {
			return err
		}
		if file := run.record.file; file.NeedsCopy() && !slices.Contains(files, file) {
			files = append(files, file)
		}
	}
	if files == nil {
		return nil
	}
	return r.copyFiles(ctx, files)
}

// copyFiles copies files to the local cache in parallel. A file that cannot be copied is read in place, so copyFiles
// only returns an error if ctx is done.
func (t *Table) copyFiles(ctx context.Context, files []*ipcfile.File) error {
	return parallel.For(ctx, len(files), source.MaxParallelCopies, func(ctx context.Context, i int) error {
		files[i].UseCopy(ctx, t.copies)
		return context.Cause(ctx)
	})
}

// stallWarningThreshold is how long reads must be continuously blocked on a bucket mount before the table issues a
// warning.
const stallWarningThreshold = time.Second

// stallTracker tracks the most recent period during which reads were continuously blocked on a mounted object store
// bucket. A loader pauses as soon as it is ahead of the training loop, so a long period means that training is
// stalled too.
type stallTracker struct {
	mu         sync.Mutex
	start, end time.Time
	hasWarned  bool
}

// add records that a read was blocked from start to end. It returns true the first time that a continuous stall
// reaches stallWarningThreshold.
func (w *stallTracker) add(start, end time.Time) (warn bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if pause := start.Sub(w.end); pause > end.Sub(start)/8 || start.Before(w.start) {
		w.start = start
	}
	w.end = end
	warn = !w.hasWarned && end.Sub(w.start) >= stallWarningThreshold
	w.hasWarned = w.hasWarned || warn
	return warn
}

// recordBucketWait records that a read was blocked on file, which is on a mounted bucket, from start until now. It
// warns the user once if reads have been stalled for too long.
func (t *Table) recordBucketWait(file string, start time.Time) {
	if t.bucketStalls.add(start, time.Now()) {
		t.opts.Notes.Warn(file + " is read in place from a bucket mount, " +
			"which slows down loading by fetching far more data than needed; " +
			`open the bucket's URL instead, such as s3://BUCKET/PATH, with Config.Order="streaming:auto"; ` +
			"with rclone or gcsfuse, a cache large enough for all files also helps")
	}
}

// largeDownload is the minimum table size, in bytes, for the warning that blobfuse2 downloads entire files.
const largeDownload = 64 << 20

// warnAboutBlobfuse warns if the table maps a large amount of data from a blobfuse2 mount. The check is
// based on size because blobfuse2 downloads files when they are opened, so reads never stall, and the mount does not
// reveal whether it is in streaming mode.
func (t *Table) warnAboutBlobfuse(ctx context.Context) {
	file := t.shards[0].BucketPath()
	if file == "" || t.Bytes() < largeDownload || !source.MountOf(ctx, file).Blobfuse {
		return
	}
	t.opts.Notes.Warnf("the files in %s are memory-mapped from a blobfuse2 mount, whose file cache downloads each file completely "+
		"before any row of it can be read; to start sooner, open the container's URL instead, such as az://CONTAINER/PATH, "+
		`with Config.Order="streaming:auto"`, slashpath.Dir(file))
}
