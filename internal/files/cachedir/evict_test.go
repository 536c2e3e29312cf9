package cachedir

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/filelock"
	"github.com/shardfeed/shardfeed/internal/platform/portable"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

const testChunkBytes = 10_000

// addChunk writes a chunk into a cache entry, sets its modification time to ageHours hours ago, and returns its
// directory.
func addChunk(t *testing.T, entry string, number, ageHours int) (dir string) {
	dir = filepath.Join(entry, fmt.Sprintf("%05d", number), "shards")
	written := time.Now().Add(-time.Duration(ageHours) * time.Hour)
	must(t, createEntry(entry), os.MkdirAll(dir, 0o777), os.WriteFile(pinFile(dir), make([]byte, testChunkBytes), 0o666), os.Chtimes(pinFile(dir), written, written))
	return dir
}

// evictionOrder reserves cache space until all the given chunks have been evicted, and returns their indexes in the
// order of eviction.
func evictionOrder(t *testing.T, entry string, chunks []string) (order []int) {
	a, err := OpenAccount(entry, int64(len(chunks))*testChunkBytes+testChunkBytes/2)
	must(t, err)
	defer a.Close()
	for n := range chunks {
		if lacking := a.Reserve([]Claim{{filepath.Join(entry, fmt.Sprint("new", n)), testChunkBytes}}, Waiting); lacking > 0 {
			t.Fatalf("after the evictions %v, %d bytes are lacking", order, lacking)
		}
		for i, dir := range chunks {
			if _, err := os.Stat(dir); err != nil && !slices.Contains(order, i) {
				order = append(order, i)
			}
		}
		if len(order) != n+1 {
			t.Fatalf("%d new parts have evicted %v", n+1, order)
		}
	}
	return order
}

// Closed cache entries are evicted first, least recently used first. Chunks of open entries are evicted next, oldest
// first.
func TestEvictionOrder(t *testing.T) {
	root := t.TempDir()
	own := filepath.Join(root, "csv-0123456789abcdef")
	var parts []string
	for i, age := range []int{2, 3, 1} {
		entry := filepath.Join(root, fmt.Sprintf("csv-%016x", i))
		about := filepath.Join(entry, metadataName)
		used := time.Now().Add(-time.Duration(age) * time.Hour)
		parts = append(parts, addChunk(t, entry, 0, 10-age))
		must(t, os.WriteFile(about, nil, 0o666), os.Chtimes(about, used, used))
	}
	for i, age := range []int{20, 10, 30} {
		parts = append(parts, addChunk(t, own, i, age))
	}
	if got, want := evictionOrder(t, own, parts), []int{1, 0, 2, 5, 3, 4}; !slices.Equal(got, want) {
		t.Errorf("the order is %v, want %v", got, want)
	}
}

// With a private ledger, only pins keep a process from deleting data that is mapped, which would free no space.
func TestPinsProtectDataFromPrivateLedgers(t *testing.T) {
	needs.ChangingOpenFiles(t)
	t.Setenv(portable.Variable, "1")
	root := t.TempDir()
	entry := filepath.Join(root, "csv-0000000000000000")
	chunk := addChunk(t, entry, 0, 1)
	must(t, os.WriteFile(filepath.Join(entry, metadataName), nil, 0o666))
	owner, err := OpenAccount(entry, 0)
	must(t, err)
	unpin := PinChunk(chunk)
	evict := func() {
		// Another spelling of the root gives the account a ledger of its own, like that of another process.
		link := filepath.Join(t.TempDir(), "link")
		must(t, os.Symlink(root, link))
		other, err := OpenAccount(filepath.Join(link, "csv-0123456789abcdef"), 1)
		must(t, err)
		defer other.Close()
		other.Reserve(nil, Starved)
	}
	if evict(); ChunkSize(chunk) == 0 {
		t.Fatal("a pinned chunk was evicted")
	}
	unpin()
	if evict(); ChunkSize(chunk) > 0 || readFileOrNil(entry, tagName) == nil {
		t.Fatal("after the chunk was unpinned, it was not evicted, or its open entry was evicted too")
	}
	owner.Close()
	if evict(); readFileOrNil(entry, tagName) != nil {
		t.Error("a closed entry was not evicted")
	}
}

// Reserve frees space by deleting temporary files that a killed process left in an open cache entry. It keeps the
// files that a running process is writing.
func TestReserveDeletesAbandonedTempFiles(t *testing.T) {
	root := t.TempDir()
	entry := filepath.Join(root, "csv-0000000000000000")
	must(t, createEntry(entry))
	write := func(chunk string) (dir string) {
		dir = filepath.Join(entry, chunk, ".shards.tmp-0123abcd")
		must(t, os.MkdirAll(dir, 0o777), os.WriteFile(filepath.Join(dir, ".lock"), nil, 0o666))
		must(t, os.WriteFile(filepath.Join(dir, "part-00000.arrow"), make([]byte, testChunkBytes), 0o666))
		return dir
	}
	killed, alive := write("00000"), write("00001")
	release, _ := tryFlock(filepath.Join(alive, ".lock"), filelock.Exclusive)
	defer release()
	lacking := openAccount(t, root, 0, 5*testChunkBytes/2).Reserve([]Claim{{filepath.Join(entry, "new"), testChunkBytes}}, Waiting)
	if lacking > 0 || ChunkSize(killed) > 0 || ChunkSize(alive) == 0 {
		t.Errorf("%d bytes are lacking; the killed process has %d, and the living one %d", lacking, ChunkSize(killed), ChunkSize(alive))
	}
}

// After a cache entry is evicted, its chunks are no longer eviction candidates, so files that the user put in a chunk
// directory are kept.
func TestEvictionKeepsUserFiles(t *testing.T) {
	root := t.TempDir()
	closed := filepath.Join(root, "csv-0000000000000001")
	users := filepath.Join(addChunk(t, closed, 0, 1), "notes.txt")
	must(t, os.WriteFile(filepath.Join(closed, metadataName), nil, 0o666), os.WriteFile(users, nil, 0o666))
	openAccount(t, root, 0, 1).Reserve([]Claim{{filepath.Join(root, "new"), testChunkBytes}}, Waiting)
	_, err := os.Stat(users)
	must(t, err)
}

func TestCacheRescanDoesNotCountReservedChunkTwice(t *testing.T) {
	root := t.TempDir()
	entry := filepath.Join(root, fmt.Sprintf("csv-%016x", 0))
	a := openAccount(t, root, 0, 3*testChunkBytes/2)
	settle, ok := a.ReserveOptional(filepath.Join(entry, "00000", "shards"), testChunkBytes)
	if !ok {
		t.Fatal("an empty cache has no room")
	}
	dir := addChunk(t, entry, 0, 0)
	a.InvalidateUsage()
	a.Reserve(nil, Idle)
	settle()
	if ChunkSize(dir) == 0 || a.ledger.Used > 3*testChunkBytes/2 {
		t.Errorf("the chunk has %d bytes, and the cache counts %d", ChunkSize(dir), a.ledger.Used)
	}
}

func openAccount(t *testing.T, root string, entry int, limit int64) *Account {
	a, err := OpenAccount(filepath.Join(root, fmt.Sprintf("csv-%016x", entry)), limit)
	must(t, err)
	t.Cleanup(a.Close)
	return a
}
