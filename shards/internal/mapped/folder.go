package mapped

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/partial"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// fileRead is a value of a batch that is a file of a folder.
type fileRead struct {
	folder *source.Folder
	number int
	to     []byte
	sample int
	err    error
}

const (
	fileReaders    = 16 // goroutines for a batch, unless the storage is slow: they keep a disk's queue filled
	filesPerReader = 4  // at least
)

// readFiles reads files into a batch. It returns the first failure, with the others in a partial.Attempt.
func (t *Table) readFiles(ctx context.Context, reads []fileRead) error {
	err := t.requests.For(ctx, len(reads), min(fileReaders, len(reads)/filesPerReader), func(ctx context.Context, i int) error {
		r := &reads[i]
		return t.requests.Do(ctx, r.folder.Name(r.number), len(r.to), func() error {
			r.err = r.folder.Read(r.number, r.to)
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
