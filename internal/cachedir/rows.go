package cachedir

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/internal/disk"
	"github.com/shardfeed/shardfeed/internal/owned"
)

const (
	rowsKind = "rows"
	rowsName = "rows.bin"
)

var rowsLayout = owned.Match(entryFiles + `|rows\.bin|\.rows-\d+`)

var errNoRoom = errors.New("the cache has no room for a row-wise copy")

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
		now := time.Now()
		_ = os.Chtimes(filepath.Join(dir, aboutName), now, now) // the cache may be read-only
		return open(ctx, f)
	}
	if use() == nil {
		return nil
	}
	if err := r.makeRoom(dir); err != nil {
		return err
	}
	release, err := lockRows(ctx, dir)
	if err != nil {
		return err
	}
	defer release()
	if use() == nil {
		return nil
	}
	if err := ctx.Err(); err != nil { // the copy may be valid
		return err
	}
	if err := r.store(ctx, dir, write); err != nil {
		return errors.Join(err, Entry{Dir: dir, list: rowsLayout.List}.Remove())
	}
	return use()
}

// lockRows creates an entry, and waits until no other table is writing it.
func lockRows(ctx context.Context, dir string) (release func(), err error) {
	for ctx.Err() == nil {
		if err := claim(dir); err != nil {
			return nil, err
		}
		release, busy := hold(filepath.Join(dir, tagName), false)
		if !busy {
			return release, nil
		}
		release()
		select {
		case <-ctx.Done():
		case <-time.After(20 * time.Millisecond):
		}
	}
	return nil, ctx.Err()
}

// store replaces the content of an entry: a stale copy, or the file of a killed process.
func (r Rows) store(ctx context.Context, dir string, write func(context.Context, *os.File) error) error {
	for _, name := range rowsLayout.List(dir).Files {
		if filepath.Base(name) != tagName {
			if err := os.Remove(name); err != nil {
				return err
			}
		}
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
	disk.Reserve(f, 0, r.Bytes)
	if err = errors.Join(f.Truncate(r.Bytes), r.makeRoom(dir)); err == nil { // others may have taken the room
		err = write(ctx, f)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), filepath.Join(dir, rowsName))
}

// makeRoom removes the row-wise copies of files that have changed or gone. It then evicts others,
// if that makes enough room for the entry in dir.
func (r Rows) makeRoom(dir string) error {
	account, err := OpenAccount(dir, r.Limit) // which makes the other accounts count the cache again
	if err != nil {
		return err
	}
	defer account.Close()
	entries, err := List(account.root)
	if err != nil {
		return err
	}
	var idle []Entry
	var total, own, spare int64
	for _, e := range entries {
		switch {
		case e.Dir == dir:
			own = e.Bytes
		case !strings.HasPrefix(filepath.Base(e.Dir), rowsKind+"-"):
		case e.origin().check() != "" && e.Remove() == nil:
			continue
		case time.Since(e.Used) > time.Hour: // the tables of one run must not evict each other
			idle, spare = append(idle, e), spare+e.Bytes
		}
		total += e.Bytes
	}
	account.ledger.Used = total
	missing := max(0, r.Bytes-own) - account.room(account.ledger.own.Limit)
	if missing > spare {
		return errNoRoom
	}
	for _, e := range idle {
		if missing > 0 && e.Remove() == nil {
			missing -= e.Bytes
		}
	}
	if missing > 0 {
		return errNoRoom
	}
	return nil
}
