package cachedir

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/owned"
)

const (
	rowsKind  = "rows"
	rowsName  = "rows.bin"
	rowsFiles = `rows\.bin|\.rows-\d+`
)

var (
	rowsLayout = owned.Match(entryFiles + `|` + rowsFiles)
	// rowsContent leaves out the tag and the lock, which other processes rely on.
	rowsContent = owned.Match(`about\.json|source\.json|` + rowsFiles)
)

var errNoRoom = errors.New("the cache is too small to hold a faster copy of the Arrow files")

// Rows describes a row-wise copy of local Arrow files. Readers can do without it, so it never
// exceeds the budget, and evicts only other row-wise copies.
type Rows struct {
	Cache  string // shards.Options.Cache
	Limit  int64  // shards.Options.CacheSize
	Source string
	Files  []string // absolute paths
	Layout string   // tells copies of the same files apart
	Bytes  int64
}

// Load calls open with the file of the copy. If there is none or open refuses it, one process
// calls write with a new file, and the others wait for that.
func (r Rows) Load(ctx context.Context, open, write func(context.Context, *os.File) error) error {
	root, err := Root(r.Cache)
	if err != nil {
		return err
	}
	dir := filepath.Join(Absolute(root), fmt.Sprintf("%s-%.8x", rowsKind, sha256.Sum256(fmt.Appendf(nil, "%d %q %s", Version, r.Files, r.Layout))))
	use := func() error {
		f, err := os.Open(filepath.Join(dir, rowsName))
		if err != nil {
			return err
		}
		defer f.Close()
		Touch(dir)
		return open(ctx, f)
	}
	lock := Lock{Dir: filepath.Join(dir, BuildLock), CreateParent: func() error { return createEntry(dir) }}
	err = Ensure(ctx, lock, use, func(error) error {
		if err := r.build(ctx, dir, write); err != nil {
			return errors.Join(err, rowsContent.List(dir).Remove())
		}
		return use()
	})
	if err != nil {
		if left := rowsLayout.List(dir); slices.Equal(left.Files, []string{filepath.Join(dir, tagName)}) {
			_ = left.Remove() // nobody else is building the entry
		}
	}
	return err
}

// build replaces the content of an entry: a stale copy, or the file of a killed process.
func (r Rows) build(ctx context.Context, dir string, write func(context.Context, *os.File) error) error {
	if err := rowsContent.List(dir).Remove(); err != nil {
		return err
	}
	account, err := OpenAccount(dir, r.Limit)
	if err != nil {
		return err
	}
	defer account.Close()
	if !r.reserve(account, dir) {
		return errNoRoom
	}
	// With about.json and a file of the full size, the entry counts against the budget from the
	// start, and can be evicted if this process is killed.
	if err := errors.Join(Record(dir, r.Source, "", r.Files), WriteJSON(filepath.Join(dir, aboutName), aboutCopy{r.Bytes})); err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(dir, fmt.Sprintf(".rows-%d", rand.Uint64())), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return err
	}
	defer account.Recount()
	disk.Reserve(f, 0, r.Bytes)
	err = f.Truncate(r.Bytes)
	account.Settle(dir, r.Bytes, false)
	if err == nil {
		err = write(ctx, f)
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), filepath.Join(dir, rowsName))
}

// reserve removes the row-wise copies of files that have changed or gone, and reserves room for
// the entry in dir. It evicts idle copies only if that makes enough room.
func (r Rows) reserve(account *Account, dir string) bool {
	entries, _ := List(account.ledger.root) // reserving works without it
	var idleBytes int64
	for _, e := range entries {
		if e.is(rowsKind) && e.origin().check() != "" {
			account.Retire(e.Dir)
		} else if isIdleCopy(e) {
			idleBytes += e.Bytes
		}
	}
	if free, size := DiskFree(account.ledger.root); account.own.Limit == 0 && free-r.Bytes < size/10-idleBytes {
		return false // the last tenth of the disk is only for what readers can't do without
	}
	claims := []Claim{{dir, r.Bytes}}
	lacking := account.reserve(claims, Idle, func(Entry) bool { return false })
	return lacking == 0 || lacking <= idleBytes && account.reserve(claims, Idle, isIdleCopy) == 0
}

// isIdleCopy reports whether an entry is a row-wise copy that nobody has opened for an hour. The
// tables of one run must not evict each other's copies.
func isIdleCopy(e Entry) bool { return e.is(rowsKind) && time.Since(e.Used) > time.Hour }
