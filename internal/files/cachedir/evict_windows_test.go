package cachedir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

// Windows cannot delete a mapped file. Eviction must then keep all other files of the chunk, and keep counting them,
// whether it tries to remove the chunk or its whole entry.
func TestMappedChunkStaysWholeAndCounted(t *testing.T) {
	root := t.TempDir()
	entry := filepath.Join(root, "csv-0000000000000001")
	chunk := addChunk(t, entry, 0, 1)
	shard := filepath.Join(chunk, "part-00000.arrow") // sorts after index.json
	must(t, os.WriteFile(shard, make([]byte, testChunkBytes), 0o666), os.WriteFile(filepath.Join(entry, metadataName), nil, 0o666))
	f, err := os.Open(shard)
	must(t, err)
	mapping, err := mmap.Map(f)
	must(t, err, f.Close())
	defer mapping.Close()

	a := openAccount(t, root, 0, 5*testChunkBytes/2)
	claims := []Claim{{filepath.Join(root, "new"), testChunkBytes}}
	if shortfall := a.Reserve(claims, Starved); shortfall == 0 || ChunkSize(chunk) != 2*testChunkBytes {
		t.Errorf("while the chunk is mapped, the shortfall is %d, and the chunk has %d bytes", shortfall, ChunkSize(chunk))
	}
	must(t, mapping.Close())
	a.InvalidateUsage()
	if shortfall := a.Reserve(claims, Starved); shortfall > 0 || ChunkSize(chunk) > 0 {
		t.Errorf("after it is unmapped, the shortfall is %d, and the chunk has %d bytes", shortfall, ChunkSize(chunk))
	}
}

// While a table is being opened, it has an account but no mapped file that would keep its entry from being deleted.
func TestAccountProtectsEntryWithoutMappedFiles(t *testing.T) {
	root := t.TempDir()
	entry := filepath.Join(root, "csv-0000000000000000")
	addChunk(t, entry, 0, 1)
	must(t, os.WriteFile(filepath.Join(entry, metadataName), []byte("{}"), 0o666))
	owner, err := OpenAccount(entry, 0)
	must(t, err)
	defer owner.Close()
	evict := func() {
		// Another spelling of the root gives the account a ledger of its own, like that of another process.
		other, err := OpenAccount(filepath.Join(strings.ToUpper(root), "csv-0123456789abcdef"), 1)
		must(t, err)
		defer other.Close()
		other.Reserve(nil, Starved)
	}
	if evict(); readFileOrNil(entry, tagName) == nil {
		t.Fatal("an open entry was evicted")
	}
	owner.Close()
	if evict(); readFileOrNil(entry, tagName) != nil {
		t.Error("a closed entry was not evicted")
	}
}
