package source

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/glob"
)

// walker lists the local files that match a glob pattern. It follows symbolic links.
type walker struct {
	glob.Pattern
	busy     chan struct{} // semaphore that limits the number of extra goroutines
	requests *inflight.Limiter
	broken   func(name string, err error) // if nil, a broken symbolic link is an error
}

const (
	walkers    = 16  // goroutines per walk; more are added on slow storage
	walkedOnce = 512 // directory entries that a goroutine processes at a time
)

// walk returns the local files that match p, sorted by name.
func walk(ctx context.Context, p glob.Pattern) ([]File, error) {
	runs, err := walker{p, make(chan struct{}, walkers), inflight.Of(ctx), onLost(ctx).Link}.dir(ctx, "", nil)
	return slices.Concat(runs...), err
}

// listParallel calls list for each i in [0, n), on a new goroutine if the concurrency limit allows and inline
// otherwise. It returns the results concatenated in index order, and the first error.
func (w walker) each(n int, list func(i int) ([][]File, error)) ([][]File, error) {
	runs, errs := make([][][]File, n), make([]error, n)
	var group sync.WaitGroup
	for i := range n {
		busy := w.busy
		if i == n-1 { // this goroutine has nothing else to do
			busy = nil
		}
		select {
		case busy <- struct{}{}:
			group.Go(func() {
				runs[i], errs[i] = list(i)
				<-w.busy
			})
		default:
			if busy == nil || !w.requests.Borrow() {
				runs[i], errs[i] = list(i)
				break
			}
			group.Go(func() {
				runs[i], errs[i] = list(i)
				w.requests.Return()
			})
		}
	}
	group.Wait()
	return slices.Concat(runs...), cmp.Or(errs...)
}

// listDir recursively lists the directory at the path rel, which is relative to w.Base. The returned slices form a
// sorted list when concatenated. ancestors holds the enclosing directories, to detect symbolic link cycles.
func (w walker) dir(ctx context.Context, rel string, above []fs.FileInfo) ([][]File, error) {
	info, err := w.requests.Stat(ctx, cmp.Or(w.Base+rel, "."))
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(above, func(a fs.FileInfo) bool { return os.SameFile(a, info) }) {
		return nil, nil // a symbolic link cycle
	}
	above = append(slices.Clip(above), info)
	files, others, err := w.regular(ctx, rel)
	if err != nil {
		return nil, err
	}
	below, err := w.each(len(others), func(i int) ([][]File, error) { return w.entry(ctx, others[i], above) })
	return mergeRuns(files, below), err
}

// mergeRuns merges two lists of sorted runs into one list ordered by file name. files holds the regular files of a
// directory, and nested holds the files found through its other entries, such as subdirectories.
func mergeRuns(files, below [][]File) (runs [][]File) {
	below = slices.DeleteFunc(below, func(run []File) bool { return len(run) == 0 })
	slices.SortFunc(below, func(a, b []File) int { return strings.Compare(a[0].Name, b[0].Name) })
	for _, run := range files {
		for ; len(run) > 0 && len(below) > 0 && below[0][0].Name < run[len(run)-1].Name; below = below[1:] {
			n := slices.IndexFunc(run, func(f File) bool { return f.Name > below[0][0].Name })
			runs, run = append(runs, run[:n], below[0]), run[n:]
		}
		runs = append(runs, run)
	}
	return append(runs, below...)
}

// listRegularFiles returns the matching regular files directly in the directory rel, as sorted runs. It also returns
// the relative paths of the entries that still need to be visited, such as subdirectories.
func (w walker) regular(ctx context.Context, rel string) (runs [][]File, others []string, err error) {
	var dir *os.File
	var names []string
	path := cmp.Or(w.Base+rel, ".")
	err = w.requests.Do(ctx, path, 0, func() error {
		if dir, err = os.Open(path); err == nil {
			names, err = dir.Readdirnames(0)
		}
		return err
	})
	defer dir.Close()
	if err != nil {
		return nil, nil, err
	}
	slices.Sort(names)
	prefix, root := strings.TrimSuffix(filepath.Join(w.Base, rel, "x"), "x"), filepath.Clean(w.Root(rel+"x"))
	whole := w.Elems == nil || w.Selects(strings.TrimSuffix(rel, "/")) // if so, all files share root
	isSelected := func(name string) bool { return whole && name[0] != '.' && name[0] != '_' || w.Selects(rel+name) }
	needsVisit := func(name string) bool { return isSelected(name) || w.Reaches(rel+name) || w.Hides(rel+name+"/") }
	chunks := slices.Collect(slices.Chunk(names, walkedOnce))
	left := make([][]string, len(chunks))
	runs, err = w.each(len(chunks), func(i int) ([][]File, error) {
		names := chunks[i]
		files := make([]File, len(names)) // Tag stays empty except for regular files
		err := w.requests.For(ctx, len(names), 1, func(ctx context.Context, k int) error {
			if !isSelected(names[k]) {
				return nil
			}
			f := &files[k]
			*f = File{Name: prefix + names[k], Root: root}
			if !whole {
				f.Root = f.Name
			}
			return w.requests.Do(ctx, f.Name, 0, func() error {
				f.Size, f.Tag = statRegular(dir, names[k])
				return nil
			})
		})
		for k, name := range names {
			if files[k].Tag == "" && needsVisit(name) {
				left[i] = append(left[i], rel+name)
			}
		}
		return [][]File{slices.DeleteFunc(files, func(f File) bool { return f.Tag == "" })}, err
	})
	return runs, slices.Concat(left...), err
}

// listEntry lists the matching files at or under the relative path rel, which may be a file, a directory or a
// symbolic link.
func (w walker) entry(ctx context.Context, rel string, above []fs.FileInfo) ([][]File, error) {
	file, below := w.Selects(rel), w.Reaches(rel)
	if !below { // a hidden directory
		runs, err := walker{glob.Pattern{Base: w.Base + rel + "/"}, w.busy, w.requests, nil}.dir(ctx, "", above)
		if err != nil { // hidden files aren't data, so they don't have to be readable
			return nil, nil
		}
		return [][]File{hiddenIf(true, slices.Concat(runs...)...)}, nil
	}
	name := filepath.Join(w.Base, rel)
	switch info, err := w.requests.Stat(ctx, name); {
	case err != nil:
		if _, gone := os.Lstat(name); errors.Is(gone, fs.ErrNotExist) { // the entry was removed during the walk
			return nil, nil
		}
		if w.broken == nil || !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		w.broken(name, err)
	case info.IsDir():
		runs, err := w.dir(ctx, rel+"/", above)
		if info.Name() == "lost+found" && errors.Is(err, fs.ErrPermission) {
			return nil, nil // every ext4 volume has this directory, which only root can read
		}
		return runs, err
	case info.Mode().IsRegular() && file:
		f := describe(name, info)
		f.Root = filepath.Clean(w.Root(rel))
		return [][]File{{f}}, nil
	}
	return nil, nil
}
