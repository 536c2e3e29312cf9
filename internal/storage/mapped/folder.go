package mapped

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/partial"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// fileRead is a pending read of one media file from a folder into a batch's memory.
type fileRead struct {
	folder    *source.Folder
	fileIndex int
	dst       []byte
	sample    int
	err       error
}

const (
	fileReaders    = 16 // goroutines per batch, unless storage is slow; enough to keep a disk's queue full
	filesPerReader = 4  // minimum number of files per goroutine
)

// readFiles performs the given file reads concurrently. It returns the first failure as a *batch.SampleError, with
// any further failures attached as a partial.Attempt.
func (t *Table) readFiles(ctx context.Context, reads []fileRead) error {
	err := t.requests.For(ctx, len(reads), min(fileReaders, len(reads)/filesPerReader), func(ctx context.Context, i int) error {
		r := &reads[i]
		return t.requests.Do(ctx, r.folder.Name(r.fileIndex), len(r.dst), func() error {
			r.err = r.folder.Read(r.fileIndex, r.dst)
			return nil
		})
	})
	if err != nil {
		return err
	}
	var failures []error
	for _, r := range reads {
		if errors.Is(r.err, fs.ErrNotExist) {
			r.err = fault.Optionf("%w; this media file was moved or deleted after the dataset's files were listed; "+
				"restore the file; to avoid this in future runs, set Options.CopyFiles, which reads from cached copies", r.err)
		}
		if r.err != nil {
			failures = append(failures, &batch.SampleError{Sample: r.sample, Err: fmt.Errorf("shards: %w", r.err)})
		}
	}
	if len(failures) == 0 {
		return nil
	}
	samples := make([]int, len(reads))
	for i, r := range reads {
		samples[i] = r.sample
	}
	return partial.Attach[batch.SampleError](failures[0], partial.Attempt{Samples: samples, Others: failures[1:]})
}
