package source

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// OpenedFiles records which versions of its files a table has opened.
type OpenedFiles struct {
	workDir string // the directory that relative names refer to
	data    []File

	mu       sync.Mutex
	sidecars map[string]File // the files that the format has found next to the data, such as labels, by name
}

// RecordOpened records the data files, and the sidecar files that are looked up with the returned context.
func RecordOpened(ctx context.Context, data []File) (*OpenedFiles, context.Context) {
	o := &OpenedFiles{data: data, sidecars: map[string]File{}}
	o.workDir, _ = os.Getwd() // if this fails, no relative path can be opened
	return o, WatchSiblings(ctx, func(file File) {
		o.mu.Lock()
		defer o.mu.Unlock()
		if _, isKnown := o.sidecars[file.Name]; !isKnown {
			o.sidecars[file.Name] = file
		}
	})
}

// CheckUnchanged implements storage.Table.CheckUnchanged.
func (o *OpenedFiles) CheckUnchanged(ctx context.Context) error {
	o.mu.Lock()
	sidecars := slices.Collect(maps.Values(o.sidecars))
	o.mu.Unlock()
	if err := o.checkUnchanged(ctx, o.data); err != nil {
		return err
	}
	return o.checkUnchanged(ctx, sidecars)
}

func (o *OpenedFiles) checkUnchanged(ctx context.Context, files []File) error {
	requests := inflight.FromContext(ctx)
	return requests.For(ctx, len(files), 1, func(ctx context.Context, i int) error {
		f := files[i]
		if IsRemote(f.Name) || f.Absent() {
			return nil
		}
		info, err := requests.Stat(ctx, slashpath.Resolve(o.workDir, f.Name))
		if fault.IsTransient(err) { // a file that was removed or made unreadable still has its opened contents
			return cmp.Or(context.Cause(ctx), fmt.Errorf("cannot check whether a file has changed: %w", err))
		}
		if err == nil && !f.IsSameVersion(info) {
			return fmt.Errorf("%s was modified or replaced after the dataset was opened, or its permissions or hard links changed", f.Name)
		}
		return context.Cause(ctx)
	})
}
