package format

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// FindSidecars returns the auxiliary files, such as label files, that format f reads in addition to the data files in
// set.
func FindSidecars(ctx context.Context, f *Format, set Set) (files []source.File) {
	if f == nil || !f.ReadsSiblings {
		return nil
	}
	var mu sync.Mutex
	byName := map[string]source.File{}
	ctx = source.WatchSiblings(ctx, func(file source.File) {
		mu.Lock()
		defer mu.Unlock()
		byName[file.Name] = file
	})
	_, _, _ = f.Groups(ctx, note.Discard, set) // errors are reported when the rows are read
	for _, file := range set.Files {
		delete(byName, file.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		file := byName[name]
		file.Root = file.Name
		files = append(files, file)
	}
	return files
}
