package cachedir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// evictAll evicts all that it can from the cache at root. It shares no account with the caller, like another process
// with a private ledger.
func evictAll(t *testing.T, root string) {
	other := openAccount(t, root, 99, 1)
	other.Reserve(nil, Starved)
	other.Close()
}

func TestChunkIsProtectedBeforeItExists(t *testing.T) {
	t.Setenv(portable.Variable, "1")
	root := filepath.ToSlash(t.TempDir())
	entry := root + "/csv-0000000000000000"
	release := ProtectChunk(t.Context(), entry+"/00000/shards")
	chunk, unneeded := addChunk(t, entry, 0, 1), addChunk(t, entry, 1, 1)
	must(t, os.WriteFile(filepath.Join(entry, metadataName), nil, 0o666))
	if evictAll(t, root); ChunkSize(chunk) == 0 || ChunkSize(unneeded) > 0 {
		t.Errorf("the protected chunk has %d bytes, and the other one %d; want only the first to remain", ChunkSize(chunk), ChunkSize(unneeded))
	}
	release()
	evictAll(t, root)
	if _, err := os.Stat(entry); !os.IsNotExist(err) {
		t.Errorf("after the protection has ended, the entry remains: %v", err)
	}
}

func TestEntryIsProtectedBeforeItExists(t *testing.T) {
	t.Setenv(portable.Variable, "1")
	root := filepath.ToSlash(t.TempDir())
	entry := root + "/csv-0000000000000000"
	release := ProtectEntry(t.Context(), entry)
	must(t, os.WriteFile(filepath.Join(entry, metadataName), []byte("{}"), 0o666))
	if evictAll(t, root); readFileOrNil(entry, metadataName) == nil {
		t.Error("a protected entry was evicted")
	}
	release()
	if evictAll(t, root); readFileOrNil(entry, metadataName) != nil {
		t.Error("an entry was not evicted after its protection had ended")
	}
}
