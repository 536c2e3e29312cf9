package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/web"
)

// Locator finds the data files listed in an index, even if the index and the files were moved or uploaded together.
// For a remote index, it only searches the host, bucket or repository that holds the index.
type Locator struct {
	*Inventory
	index        File
	candidates   []dataDir // directories that may contain the files, most likely first
	chosenDir    remote.Memo[dataDir]
	byName       func() map[string]int
	verifiedTags sync.Map // maps a file number to the new tag of a local file whose content is unchanged
}

// dataDir is a directory that may contain the data files of an index. The path dir ends in a slash.
type dataDir struct {
	dir   string
	query string // query string for signed URLs, including the "?"; empty if unsigned
}

// NewLocator returns a Locator for the inventory v, which was read from the file index and has passed Check. It does
// not access any data files.
func NewLocator(v *Inventory, index File) (_ *Locator, err error) {
	if !IsRemote(index.Name) {
		if index.Name, err = slashpath.Abs(index.Name); err != nil {
			return nil, err
		}
	}
	l := &Locator{Inventory: v, index: index}
	l.byName = sync.OnceValue(func() map[string]int {
		numbers := make(map[string]int, len(v.Names))
		for i, name := range v.Names {
			numbers[name] = i
		}
		return numbers
	})
	for _, dir := range l.candidateDirs() {
		if _, query, signed := strings.Cut(index.address, "?"); signed {
			l.candidates = append(l.candidates, dataDir{dir, "?" + query}) // some signatures cover a whole directory
		}
		l.candidates = append(l.candidates, dataDir{dir: dir})
	}
	return l, nil
}

// candidateDirs returns the directories that may contain the data files, most likely first.
func (l *Locator) candidateDirs() (dirs []string) {
	store, indexDir := storageRoot(l.index.Name), ancestorPath(l.index.Name, 1)+"/"
	if IsRemote(l.Base) && (store == "" || store == storageRoot(l.Base)) {
		return []string{l.Base}
	}
	relPaths := []string{cmp.Or(l.Relative, "."), "."}
	if l.Relative != "." {
		relPaths = append(relPaths, path.Base(l.Base))
	}
	for _, relPath := range relPaths {
		if web.IsURL(store) {
			relPath = escapePath(relPath)
		}
		dir := slashpath.Join(indexDir, relPath)
		if store != "" {
			dir = store + path.Join("/", strings.TrimPrefix(indexDir, store), relPath)[1:]
		}
		dir = strings.TrimSuffix(dir, "/") + "/"
		if !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	if dirs[0] == l.Base {
		return dirs[:1]
	} else if store == "" {
		dirs = append(dirs, l.Base)
	}
	return dirs
}

func escapePath(name string) string { return (&url.URL{Path: name}).EscapedPath() }

// Dir returns the directory that most likely contains the data files.
func (l *Locator) Dir() string { return l.candidates[0].dir }

// Files returns the files at the given positions in the inventory. Reading a returned file fails if it differs from
// its index entry; see also VerifyUploaded.
func (l *Locator) Files(ctx context.Context, numbers []int) ([]File, error) {
	h, err := l.chosenDir.Get(ctx, "", nil, func() (*dataDir, error) { return l.findDataDir(ctx, numbers[0]) })
	if err != nil {
		return nil, reportFailure(ctx, l.Dir(), err)
	}
	files := make([]File, len(numbers))
	for k, i := range numbers {
		files[k] = l.file(h, i)
	}
	return files, nil
}

// findDataDir returns the candidate directory that contains file i. If that file is missing, it searches for a sample
// of the other files instead. A sole candidate is returned without any check.
func (l *Locator) findDataDir(ctx context.Context, i int) (*dataDir, error) {
	if len(l.candidates) == 1 {
		return &l.candidates[0], nil
	}
	h, err := l.findDirContaining(ctx, i)
	first, isMissing := errors.AsType[notInAnyDirError](err)
	if !isMissing {
		return h, err
	}
	for _, k := range FilesToProbe(i, len(l.Names)-l.NumSiblings) {
		h, err := l.findDirContaining(ctx, k)
		if _, isMissing := errors.AsType[notInAnyDirError](err); !isMissing {
			return h, err
		}
	}
	return nil, l.noDataDirError(i, first.error)
}

// notInAnyDirError indicates that none of the candidate directories contains a file. It holds the error from the most
// likely directory.
type notInAnyDirError struct{ error }

// noDataDirError returns the error to report when none of the index's data files could be found. cause is the error
// from looking up file i.
func (l *Locator) noDataDirError(i int, cause error) error {
	if remote.IsRejected(cause) && !errors.Is(cause, fs.ErrNotExist) {
		return fmt.Errorf("cannot access the files listed in the index %s: %v", l.index.Name, cause)
	}
	advice := "keep the index next to its data files, or rebuild it"
	if IsRemote(l.index.Name) {
		advice = "move it next to its data files or open a local copy of it, " +
			"because a remote index can only refer to its own host or bucket"
	}
	return fmt.Errorf("cannot find file %s%s, which is listed in the index %s (%v); %w; if the index was moved, %s",
		l.Base, l.Names[i], l.index.Name, cause, errNoneFound, advice)
}

// findDirContaining returns the first candidate directory in which file i exists with the expected size. Failing
// that, it returns the first one in which the file exists at all.
func (l *Locator) findDirContaining(ctx context.Context, i int) (match *dataDir, err error) {
	var first error
	for k := range l.candidates {
		f := l.file(&l.candidates[k], i)
		var found File
		f.indexed = nil
		if web.IsURL(f.Name) {
			found, err = firstFile(Backends.web.find(ctx, nil, f.address))
		} else {
			found, err = Sibling(ctx, f, path.Base(f.Name))
		}
		switch {
		case err == nil && found.Size == f.Size:
			return &l.candidates[k], nil
		case err == nil:
			match = cmp.Or(match, &l.candidates[k])
		case IsRemote(f.Name) && !errors.Is(err, fs.ErrNotExist) && !remote.IsRejected(err):
			return nil, err
		}
		first = cmp.Or(first, err)
	}
	if match != nil {
		return match, nil
	}
	return nil, notInAnyDirError{first}
}

func (l *Locator) file(h *dataDir, i int) File {
	name, inURL := l.Names[i], l.Names[i]
	if !web.IsURL(l.Base) {
		inURL = escapePath(name)
	} else if plain, err := url.PathUnescape(name); err == nil && fs.ValidPath(plain) && !web.IsURL(h.dir) {
		name = plain
	}
	f := File{Name: h.dir + name, Size: l.Sizes[i], Tag: l.Versions[i], commit: cmp.Or(l.index.commit, l.Commit), listing: l.index.listing}
	f.Root, f.indexed = ancestorPath(f.Name, l.Depths[i]), &indexEntry{Locator: l, fileNumber: i, location: h}
	if web.IsURL(h.dir) {
		f.address = h.dir + inURL + h.query
		if u, err := url.Parse(l.index.address); err == nil && u.User != nil {
			f.address = strings.Replace(f.address, "://", "://"+u.User.String()+"@", 1)
		}
	}
	return f
}

// sibling returns the named file in the same directory as this entry's file. It looks the file up in the index,
// without accessing the storage.
func (p *indexEntry) sibling(name string) (File, error) {
	name = path.Join(path.Dir(p.Names[p.fileNumber]), name)
	i, ok := p.byName()[name]
	if !ok {
		return File{}, remote.NoFilesError(p.location.dir + name)
	}
	return p.file(p.location, i), nil
}

// FirstName returns the name that the file had when it was listed or indexed.
func (f File) FirstName() string {
	if f.indexed == nil {
		return f.Name
	}
	return f.indexed.Base + f.indexed.Names[f.indexed.fileNumber]
}

type siblingWatcherKey struct{}

// WatchSiblings returns a context in which Sibling calls found with each file that it finds in the storage.
func WatchSiblings(ctx context.Context, found func(File)) context.Context {
	return context.WithValue(ctx, siblingWatcherKey{}, found)
}

func reportSibling(ctx context.Context, f File, err error) (File, error) {
	if found, ok := ctx.Value(siblingWatcherKey{}).(func(File)); ok && err == nil {
		found(f)
	}
	return f, err
}
