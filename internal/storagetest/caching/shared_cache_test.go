package caching_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// Processes that share a cache in which no dataset fits keep evicting each other's data. Each must still get its rows,
// also without the shared ledger of Linux.
func TestProcessesShareATinyCache(t *testing.T) {
	const files, rowsPerFile, dataVariable, cacheVariable = 6, 100, "SHARED_CACHE_TEST_DATA", "SHARED_CACHE_TEST_CACHE"
	if dir := os.Getenv(dataVariable); dir != "" {
		t.Setenv(portable.Variable, "1")
		for range 10 {
			table := storagetest.MustOpen(t, dir, storage.Options{Cache: os.Getenv(cacheVariable), CacheSize: 50_000, Warn: func(string) {}})
			for row := 0; row < files*rowsPerFile; row += rowsPerFile {
				if got := storagetest.ReadInt64Column(t, table, "id", row); got[0] != int64(row) {
					t.Fatalf("row %d has the id %d", row, got[0])
				}
			}
			table.Close()
		}
		return
	}
	texts := map[string]string{}
	for file := range files {
		text := []byte("id,text\n")
		for row := range rowsPerFile {
			text = fmt.Appendf(text, "%d,%s\n", file*rowsPerFile+row, strings.Repeat("x", 200))
		}
		texts[fmt.Sprint(file, ".csv")] = string(text)
	}
	datasets, cache := []string{storagetest.WriteFiles(t, t.TempDir(), texts), storagetest.WriteFiles(t, t.TempDir(), texts)}, t.TempDir()
	var readers sync.WaitGroup
	for i := range 4 {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), dataVariable+"="+datasets[i%2], cacheVariable+"="+cache)
		readers.Go(func() {
			if output, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("reader %d: %v\n%s", i, err, output)
			}
		})
	}
	readers.Wait()
}
