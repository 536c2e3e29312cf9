package cachedir

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/owned"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

const (
	rowsKind  = "rows"
	rowsName  = "rows.bin"
	rowsFiles = `rows\.bin|\.rows-\d+`
)

var (
	rowsLayout = owned.Match(entryFiles + `|` + rowsFiles)
	// rowsContent excludes CACHEDIR.TAG and the lock, which other processes rely on.
	rowsContent = owned.Match(`about\.json|source\.json|` + rowsFiles)
)

var errNoSpace = errors.New("the cache is too small to hold a faster copy of the Arrow files")

// Rows describes a cached row-wise copy of local Arrow files. The copy is only an optimization, so it never exceeds
// the cache budget, and evicts only other row-wise copies.
type Rows struct {
	Cache  string // cache directory, from shards.Options.Cache
	Limit  int64  // cache size limit, from shards.Options.CacheSize
	Source string
	Files  []string // absolute paths of the Arrow files
	Layout string   // distinguishes different copies of the same files
	Bytes  int64
}

// Load calls open with the file that contains the row-wise copy. If the file is missing or open fails, one process
// calls write to create a new file, while the other processes wait.
func (r Rows) Load(ctx context.Context, open, write func(context.Context, *os.File) error) error {
	root, err := Root(r.Cache)
	if err != nil {
		return err
	}
	key := stabletext.Sprintf("%d %q %s", Version, r.Files, r.Layout)
	dir := slashpath.Join(Absolute(root), fmt.Sprintf("%s-%.8x", rowsKind, sha256.Sum256([]byte(key))))
	use := func() error {
		f, err := os.Open(slashpath.Join(dir, rowsName))
		if err != nil {
			return err
		}
		defer f.Close()
		Touch(dir)
		return open(ctx, f)
	}
	lock := Lock{Dir: slashpath.Join(dir, BuildLock), CreateParent: func() error { return createEntry(dir) }}
	err = Ensure(ctx, lock, use, func(error) error {
		if err := r.build(ctx, dir, write); err != nil {
			return errors.Join(err, rowsContent.List(dir).Remove())
		}
		return use()
	})
	if err != nil {
		if left := rowsLayout.List(dir); slices.Equal(left.Files, []string{slashpath.Join(dir, tagName)}) {
			_ = left.Remove() // nobody else is building the entry
		}
	}
	return err
}

// build writes a new row-wise copy to the cache entry in dir. It first deletes any stale copy, or partial file left
// by a killed process.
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
		return errNoSpace
	}
	// With about.json and a file of the full size, the entry counts against the budget from the
	// start, and can be evicted if this process is killed.
	if err := errors.Join(Record(dir, r.Source, "", r.Files), WriteJSON(slashpath.Join(dir, metadataName), copyMetadata{r.Bytes})); err != nil {
		return err
	}
	f, err := os.OpenFile(slashpath.Join(dir, fmt.Sprintf(".rows-%d", rand.Uint64())), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return err
	}
	defer account.InvalidateUsage()
	disk.Reserve(f, 0, r.Bytes)
	err = f.Truncate(r.Bytes)
	account.Settle(dir, r.Bytes, false)
	if err == nil {
		err = write(ctx, f)
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return disk.Rename(f.Name(), slashpath.Join(dir, rowsName))
}

// reserve reserves disk space for the row-wise copy in dir, and reports whether it succeeded. It first removes copies
// whose source files have changed or been deleted. It evicts idle copies only if doing so frees enough space.
func (r Rows) reserve(account *Account, dir string) bool {
	entries, _ := List(account.ledger.root) // reserving also works without the list
	var idleBytes int64
	for _, e := range entries {
		if e.hasKind(rowsKind) && e.origin().staleReason() != "" {
			account.Retire(e.Dir)
		} else if isIdleCopy(e) {
			idleBytes += e.Bytes
		}
	}
	if free, size := DiskFree(account.ledger.root); account.record.Limit == 0 && free-r.Bytes < size/10-idleBytes {
		return false // the last tenth of the disk is kept for essential data
	}
	claims := []Claim{{dir, r.Bytes}}
	shortfall := account.reserve(claims, Idle, func(Entry) bool { return false })
	return shortfall == 0 || shortfall <= idleBytes && account.reserve(claims, Idle, isIdleCopy) == 0
}

// isIdleCopy reports whether e is a row-wise copy that has not been opened for an hour. The delay keeps the datasets
// of one run from evicting each other's copies.
func isIdleCopy(e Entry) bool { return e.hasKind(rowsKind) && time.Since(e.Used) > time.Hour }
