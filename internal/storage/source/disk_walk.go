package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/glob"
)

// walker lists the local files that match a glob pattern. It follows symbolic links.
type walker struct {
	glob.Pattern
	slots        chan struct{} // semaphore that limits the number of extra goroutines
	limiter      *inflight.Limiter
	onBrokenLink func(name string, err error) // if nil, a broken symbolic link is an error
}

const (
	walkGoroutines = 16  // goroutines per walk; more are added on slow storage
	walkBatchSize  = 512 // directory entries that a goroutine processes at a time
)

// walk returns the local files that match p, sorted by name. If onBrokenLink is nil, a broken symbolic link is an
// error.
func walk(ctx context.Context, p glob.Pattern, onBrokenLink func(name string, err error)) ([]File, error) {
	runs, err := walker{p, make(chan struct{}, walkGoroutines), inflight.FromContext(ctx), onBrokenLink}.listDir(ctx, "", nil)
	return slices.Concat(runs...), err
}

// listParallel calls list for each i in [0, n), on a new goroutine if the concurrency limit allows and inline
// otherwise. It returns the results concatenated in index order, and the first error.
func (w walker) listParallel(n int, list func(i int) ([][]File, error)) ([][]File, error) {
	runs, errs := make([][][]File, n), make([]error, n)
	var group sync.WaitGroup
	for i := range n {
		slots := w.slots
		if i == n-1 { // this goroutine has nothing else to do
			slots = nil
		}
		select {
		case slots <- struct{}{}:
			group.Go(func() {
				runs[i], errs[i] = list(i)
				<-w.slots
			})
		default:
			if slots == nil || !w.limiter.Borrow() {
				runs[i], errs[i] = list(i)
				break
			}
			group.Go(func() {
				runs[i], errs[i] = list(i)
				w.limiter.Return()
			})
		}
	}
	group.Wait()
	return slices.Concat(runs...), cmp.Or(errs...)
}

// listDir recursively lists the directory at the path rel, which is relative to w.Base. The returned slices form a
// sorted list when concatenated. ancestors holds the enclosing directories, to detect symbolic link cycles.
func (w walker) listDir(ctx context.Context, rel string, ancestors []directory) ([][]File, error) {
	name := cmp.Or(w.Base+rel, ".")
	info, err := w.limiter.Stat(ctx, name)
	if err != nil {
		return nil, err
	}
	current := directory{name, info}
	if slices.ContainsFunc(ancestors, current.isSameAs) {
		return nil, nil // a symbolic link cycle
	}
	ancestors = append(slices.Clip(ancestors), current)
	files, unvisited, err := w.listRegularFiles(ctx, rel, w.limiter.Mount(info).Remote)
	if err != nil {
		return nil, err
	}
	nested, err := w.listParallel(len(unvisited), func(i int) ([][]File, error) { return w.listEntry(ctx, unvisited[i], ancestors) })
	return mergeRuns(files, nested), err
}

// A directory is a path that a walk has entered.
type directory struct {
	name string
	info fs.FileInfo
}

// isSameAs reports whether d is another path to its ancestor. WebDAV drives and some virtual drives give all files the
// same ID, so equal IDs prove that only if d's parent has another.
func (d directory) isSameAs(ancestor directory) bool {
	if !os.SameFile(d.info, ancestor.info) {
		return false
	}
	if parent, err := os.Stat(strings.TrimSuffix(d.name, "/") + "/.."); err == nil && !os.SameFile(parent, d.info) { // otherwise the paths decide
		return true
	}
	// Some virtual drives can't resolve paths either. There, only a link can form a cycle.
	resolved, err := disk.RealPath(d.name)
	resolvedAncestor, ancestorErr := disk.RealPath(ancestor.name) // fails on the same drives
	if err == nil && ancestorErr == nil {
		return strings.EqualFold(resolved, resolvedAncestor) // a link may spell its target in another case
	}
	link, err := os.Lstat(strings.TrimSuffix(d.name, "/")) // if this fails, so does the listing
	return err == nil && link.Mode()&(fs.ModeSymlink|fs.ModeIrregular) != 0
}

// mergeRuns merges two lists of sorted runs into one list ordered by file name. files holds the regular files of a
// directory, and nested holds the files found through its other entries, such as subdirectories.
func mergeRuns(files, nested [][]File) (runs [][]File) {
	nested = slices.DeleteFunc(nested, func(run []File) bool { return len(run) == 0 })
	slices.SortFunc(nested, func(a, b []File) int { return strings.Compare(a[0].Name, b[0].Name) })
	for _, run := range files {
		for ; len(run) > 0 && len(nested) > 0 && nested[0][0].Name < run[len(run)-1].Name; nested = nested[1:] {
			n := slices.IndexFunc(run, func(f File) bool { return f.Name > nested[0][0].Name })
			runs, run = append(runs, run[:n], nested[0]), run[n:]
		}
		runs = append(runs, run)
	}
	return append(runs, nested...)
}

// listRegularFiles returns the matching regular files directly in the directory rel, as sorted runs. It also returns
// the relative paths of the entries that still need to be visited, such as subdirectories. On a network mount,
// it records the extensions of all entries for LacksCompanion.
func (w walker) listRegularFiles(
	ctx context.Context, rel string, isNetworkMount bool,
) (runs [][]File, unvisited []string, err error) {
	var dir *os.File
	var names []string
	path := cmp.Or(w.Base+rel, ".")
	err = w.limiter.Do(ctx, path, 0, func() error {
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
	prefix, root := strings.TrimSuffix(slashpath.Join(w.Base, rel, "x"), "x"), slashpath.Clean(w.Root(rel+"x"))
	if isNetworkMount {
		sessionOf(ctx).extensionsIn(prefix).record(names)
	}
	isDirSelected := w.Elems == nil || w.Selects(strings.TrimSuffix(rel, "/")) // if so, all files share root
	isSelected := func(name string) bool {
		return isDirSelected && name[0] != '.' && name[0] != '_' || w.Selects(rel+name)
	}
	needsVisit := func(name string) bool { return isSelected(name) || w.MaySelectUnder(rel+name) || w.Hides(rel+name+"/") }
	chunks := slices.Collect(slices.Chunk(names, walkBatchSize))
	unvisitedByChunk := make([][]string, len(chunks))
	runs, err = w.listParallel(len(chunks), func(i int) ([][]File, error) {
		names := chunks[i]
		files := make([]File, len(names)) // Tag stays empty except for regular files
		err := w.limiter.For(ctx, len(names), 1, func(ctx context.Context, k int) error {
			if !isSelected(names[k]) {
				if names[k][0] == '.' && w.Hides(rel+names[k]) { // a placeholder, of which only the name matters
					files[k] = File{Name: prefix + names[k], Root: root, Tag: "placeholder", Hidden: true}
				}
				return nil
			}
			f := &files[k]
			*f = File{Name: prefix + names[k], Root: root}
			if !isDirSelected {
				f.Root = f.Name
			}
			return w.limiter.Do(ctx, f.Name, 0, func() error {
				f.Size, f.Tag, f.changeTime = statRegular(dir, names[k])
				return nil
			})
		})
		for k, name := range names {
			if files[k].Tag == "" && needsVisit(name) {
				unvisitedByChunk[i] = append(unvisitedByChunk[i], rel+name)
			}
		}
		return [][]File{slices.DeleteFunc(files, func(f File) bool { return f.Tag == "" })}, err
	})
	return runs, slices.Concat(unvisitedByChunk...), err
}

// listEntry lists the matching files at or under the relative path rel, which may be a file, a directory or a
// symbolic link.
func (w walker) listEntry(ctx context.Context, rel string, ancestors []directory) ([][]File, error) {
	isSelected, mayDescend := w.Selects(rel), w.MaySelectUnder(rel)
	if !mayDescend { // a hidden directory
		runs, err := walker{glob.Pattern{Base: w.Base + rel + "/"}, w.slots, w.limiter, nil}.listDir(ctx, "", ancestors)
		if glob.IsTableLog(path.Base(rel)) { // without its log, a table may give deleted rows
			if fault.IsTransient(err) {
				return nil, err
			} else if fault.IsAbsent(err) {
				err = brokenLogError(err.Error())
			}
		}
		if fault.IsStorageFailure(err) {
			reportFailure(ctx, w.Base+rel, err)
		}
		if err != nil { // hidden files aren't data, so the listing goes on without them
			return nil, nil
		}
		return [][]File{markHiddenIf(true, slices.Concat(runs...)...)}, nil
	}
	name := slashpath.Join(w.Base, rel)
	switch info, err := w.limiter.Stat(ctx, name); {
	case err != nil:
		if _, lstatErr := os.Lstat(name); errors.Is(lstatErr, fs.ErrNotExist) { // the entry was removed during the walk
			return nil, nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		return w.listBrokenLink(rel, err)
	case info.IsDir():
		runs, err := w.listDir(ctx, rel+"/", ancestors)
		if kind := clutter.Find(path.Base(rel)).Kind; errors.Is(err, fs.ErrPermission) && (kind == clutter.System || kind == clutter.RecycleBin) {
			return nil, nil // only administrators can read lost+found, or all of a drive's recycle bin
		}
		return runs, err
	case disk.IsFile(info) && isSelected:
		f := fileFromInfo(name, info)
		f.Root = slashpath.Clean(w.Root(rel))
		return [][]File{{f}}, nil
	}
	return nil, nil
}

// A brokenLogError describes a broken link in a table's log. Unlike its cause, it does not mean that the log is absent.
type brokenLogError string

func (e brokenLogError) Error() string { return string(e) }

// IsStorageFailure implements the interface that [fault.IsStorageFailure] looks for.
func (brokenLogError) IsStorageFailure() bool { return true }

// listBrokenLink handles the broken symbolic link at the relative path rel. err is the error from following it. A link
// of git-annex is listed like a pointer file, unless the caller skips broken links.
func (w walker) listBrokenLink(rel string, err error) ([][]File, error) {
	name := slashpath.Join(w.Base, rel)
	link, isAnnexed := annexLink(name)
	switch {
	case isAnnexed && !w.Selects(rel), clutter.Find(rel).IsSkipped():
	case isAnnexed && w.onBrokenLink == nil:
		link.Root = slashpath.Clean(w.Root(rel))
		return [][]File{{link}}, nil
	case isAnnexed:
		w.onBrokenLink(name, fmt.Errorf("%w (%w)", link.annexLinkError(), fs.ErrNotExist))
	case w.onBrokenLink == nil:
		return nil, err
	default:
		w.onBrokenLink(name, err)
	}
	return nil, nil
}
