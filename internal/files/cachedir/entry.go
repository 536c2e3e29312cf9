package cachedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/filelock"
	"github.com/shardfeed/shardfeed/internal/files/owned"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

const (
	metadataName = "about.json"
	tagName      = "CACHEDIR.TAG"
	// Backup programs look for the first line. The second proves that shardfeed created the entry, so it must never
	// change.
	tagText = "Signature: 8a477f597d28d172789f06886806bc55\n# shardfeed made this cache, and can make it again.\n"

	// copyKind is the name prefix of the entries that contain a copy of a Python datasets.Dataset.
	copyKind = "datasets"

	entryFiles = `about\.json|source\.json|notes\.log|plan-[0-9a-f]{16}\.json|window-\d+|\.about-\d+|CACHEDIR\.TAG|lock-build/(\.lock)?|` + atomicdir.TempFile
	chunkFiles = owned.Table + `|columns\.json|warnings\.json|key|download|\.seal|\.lock`
	chunkDirs  = `columns|\.columns\.tmp-\w{8}|\d{5,}(-\d+)?/(shards(-again)?|\.shards(-again)?\.tmp-\w{8})`
	copyFiles  = `data-\d{5,}-of-\d{5,}\.arrow|state\.json|dataset_info\.json|\.seal`
)

// Eviction removes only files that match these layouts. Add every new kind of file here.
var (
	chunkLayout   = owned.Match(chunkFiles)
	decodedLayout = owned.Match(entryFiles + `|\d{5,}(-\d+)?/(claim)?|lock-(scan|\d{5,}(-\d+)?)/(\.lock)?|(` + chunkDirs + `)/(` + chunkFiles + `)?`)
	headersLayout = owned.Match(entryFiles + `|[0-9a-f]+\.head`)
	copyLayout    = owned.Match(entryFiles + `|((data|\.data\.tmp-\w{8})/)?(\.lock|` + copyFiles + `)?`)
)

var entryName = lazy.Regexp(`^([a-z0-9]+)-[0-9a-f]{16}$`)

// Entry describes the cache directory of one dataset.
type Entry struct {
	Dir      string
	Bytes    int64
	Used     time.Time
	Complete bool // whether about.json exists, which marks the entry as complete

	list  func(dir string) owned.Contents // lists the files in dir that shardfeed created
	files []string                        // the files found by list
}

// List returns the entries of the cache at root, least recently used first. It omits anything that shardfeed did not
// provably create.
func List(root string) (entries []Entry, err error) {
	all, err := os.ReadDir(root)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("shards: cannot read the cache directory: %w", err)
	}
	for _, d := range all {
		if e, ok := readEntry(slashpath.Join(root, d.Name())); ok {
			entries = append(entries, e)
		}
	}
	slices.SortStableFunc(entries, func(a, b Entry) int { return a.Used.Compare(b.Used) })
	return entries, nil
}

// readEntry returns the cache entry in dir. ok is true only if both the directory's name and its CACHEDIR.TAG show that
// shardfeed created it.
func readEntry(dir string) (e Entry, ok bool) {
	name := entryName().FindStringSubmatch(filepath.Base(dir))
	if name == nil {
		return e, false
	}
	info, err := os.Lstat(dir)
	if err != nil || !info.IsDir() {
		return e, false
	}
	e = Entry{Dir: dir, Used: info.ModTime(), list: decodedLayout.List}
	switch name[1] {
	case copyKind:
		e.list = copyLayout.List
	case rowsKind:
		e.list = rowsLayout.List
	case headersKind:
		e.list = headersLayout.List
	}
	if info, err := os.Lstat(slashpath.Join(dir, metadataName)); err == nil {
		e.Used, e.Complete = info.ModTime(), true
	}
	c := e.list(dir)
	e.Bytes, e.files = c.Bytes, c.Files
	return e, string(readFileOrNil(dir, tagName)) == tagText
}

// hasKind reports whether the entry's directory name starts with the given kind, such as "rows".
func (e Entry) hasKind(kind string) bool { return strings.HasPrefix(filepath.Base(e.Dir), kind+"-") }

// Touch marks the cache entry in dir as recently used, which postpones its eviction.
func Touch(dir string) {
	now := time.Now()
	_ = os.Chtimes(slashpath.Join(dir, metadataName), now, now) // the cache may be read-only
}

// isAbandoned reports whether the entry is incomplete and has not been modified for a day.
func (e Entry) isAbandoned() bool { return !e.Complete && time.Since(e.Used) > 24*time.Hour }

// Remove deletes the cache entry, except for files that shardfeed did not create. A process that is reading the entry
// keeps its open files, and decodes the rest again. Remove fails for a pinned dataset copy, and on Windows for any
// entry that is open.
func (e Entry) Remove() error {
	if e.hasKind(copyKind) {
		release, busy := tryFlock(slashpath.Join(e.Dir, tagName), filelock.Exclusive)
		defer release()
		if busy {
			return fmt.Errorf("cannot remove %s while it is in use; close the Loader that reads it first", e.Dir)
		}
	}
	return e.removeFiles()
}

func (e Entry) removeFiles() error {
	c := e.list(e.Dir)
	for _, proof := range []string{metadataName, tagName} { // delete the identifying files last, in case this process is killed
		proof = slashpath.Join(e.Dir, proof)
		if i := slices.Index(c.Files, proof); i >= 0 {
			c.Files = append(slices.Delete(c.Files, i, i+1), proof)
		}
	}
	return c.Remove()
}

// Retire removes the obsolete cache entry in dir, unless an account has it open.
func (a *Account) Retire(dir string) {
	a.update(func(l *ledger) {
		if _, ok := l.removeEntry(dir); ok {
			l.Counted = false
		}
	})
}

// createEntry creates the cache entry directory dir if necessary, and marks it with shardfeed's CACHEDIR.TAG.
func createEntry(dir string) error {
	if string(readFileOrNil(dir, tagName)) == tagText {
		return nil
	}
	if err := Create(slashpath.Dir(dir)); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return unwritableError(slashpath.Dir(dir), err)
	}
	return writeTag(dir)
}

// writeTag writes CACHEDIR.TAG, unless it exists.
func writeTag(dir string) error {
	f, err := os.OpenFile(slashpath.Join(dir, tagName), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if errors.Is(err, fs.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	_, err = f.WriteString(tagText)
	if err = errors.Join(err, f.Close()); err != nil {
		os.Remove(f.Name())
	}
	return err
}

// ChunkSize returns the size of a decoded chunk in bytes.
func ChunkSize(dir string) int64 { return chunkLayout.List(dir).Bytes }

// ChunkFiles returns the files of a decoded chunk.
func ChunkFiles(dir string) []string { return chunkLayout.List(dir).Files }

// RemoveChunk removes a decoded chunk, so that it can be decoded again.
func RemoveChunk(dir string) error {
	if info, err := os.Lstat(slashpath.Dir(dir)); err == nil && !info.IsDir() {
		return fmt.Errorf("cache entry %s is a file or a symbolic link, not a directory; move it out of the cache directory", slashpath.Dir(dir))
	}
	return chunkLayout.Vacate(dir)
}
