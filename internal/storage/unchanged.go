package storage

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
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// CheckUnchanged returns an error if one of the local files of [Table.Origin] was written or replaced after the table
// was opened. It compares sizes and timestamps, so a change of permissions may count too. It ignores files that are
// missing or inaccessible.
func (t *Table) CheckUnchanged(ctx context.Context) error {
	if t.opened == nil {
		return nil
	}
	t.opened.mu.Lock()
	sidecars := slices.Collect(maps.Values(t.opened.sidecars))
	t.opened.mu.Unlock()
	if err := t.opened.checkUnchanged(ctx, t.opened.data); err != nil {
		return err
	}
	return t.opened.checkUnchanged(ctx, sidecars)
}

// openedFiles records which versions of its files a table has opened.
type openedFiles struct {
	workDir string // the directory that relative names refer to
	data    []source.File

	mu       sync.Mutex
	sidecars map[string]source.File // the files that the format has found next to the data, such as labels, by name
}

// recordOpenedFiles records the data files in found, and the sidecar files that are looked up with the returned
// context. It returns nil for an index, which verifies its files itself.
func recordOpenedFiles(ctx context.Context, found *discover.Found) (*openedFiles, context.Context) {
	if found.Index != nil {
		return nil, ctx
	}
	o := &openedFiles{data: found.Files, sidecars: map[string]source.File{}}
	o.workDir, _ = os.Getwd() // if this fails, no relative path can be opened
	return o, source.WatchSiblings(ctx, func(file source.File) {
		o.mu.Lock()
		defer o.mu.Unlock()
		if _, isKnown := o.sidecars[file.Name]; !isKnown {
			o.sidecars[file.Name] = file
		}
	})
}

func (o *openedFiles) checkUnchanged(ctx context.Context, files []source.File) error {
	requests := inflight.FromContext(ctx)
	return requests.For(ctx, len(files), 1, func(ctx context.Context, i int) error {
		f := files[i]
		if source.IsRemote(f.Name) || f.Absent() {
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
