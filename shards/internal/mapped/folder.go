package mapped

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/fault"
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
	fileReaders    = 16 // goroutines for a batch, at most: they keep a disk's queue filled
	filesPerReader = 4  // at least
)

// readFiles reads files into a batch. It returns the error of the first one that fails.
func readFiles(reads []fileRead) error {
	var taken atomic.Int64
	work := func() {
		for i := int(taken.Add(1)); i <= len(reads); i = int(taken.Add(1)) {
			r := &reads[i-1]
			r.err = r.folder.Read(r.number, r.to)
		}
	}
	var group sync.WaitGroup
	for range min(fileReaders, len(reads)/filesPerReader) - 1 {
		group.Go(work)
	}
	work()
	group.Wait()
	for _, r := range reads {
		if errors.Is(r.err, fs.ErrNotExist) {
			r.err = fault.Optionf("%w: the files of a folder are read in place, so keep them, or set Options.CopyFiles", r.err)
		}
		if r.err != nil {
			return &batch.SampleError{Sample: r.sample, Err: fmt.Errorf("shards: %w", r.err)}
		}
	}
	return nil
}
