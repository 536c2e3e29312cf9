package storage_test

import (
	"math/rand/v2"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// The limit on memory-mapped files applies to all open tables together, even if each table alone is below it. Closing
// tables makes their mappings available to new tables.
func TestTablesShareProcessMappingLimit(t *testing.T) {
	const limit = 64
	t.Cleanup(storagetest.SetMaxFiles(limit))
	want := storagetest.NewRaggedTable(48)
	dir := want.Write(t, 2, 1) // 24 shards
	random := rand.New(rand.NewPCG(1, 2))
	var tables []*storage.Table
	readAll := func() {
		for _, table := range tables {
			for rows := range 8 { // 8 shards exceed the mapping quota of the tables that are opened last
				storagetest.CheckSamples(t, table, want, random.Perm(48)[:1+rows]...)
				if n := len(storagetest.OpenFilesUnder(t, dir)); n > limit {
					t.Fatalf("%d tables have %d mappings", len(tables), n)
				}
			}
		}
	}
	for range 6 {
		tables = append(tables, storagetest.MustOpen(t, dir, storage.Options{}))
		readAll()
	}
	for _, table := range tables {
		table.Close()
	}
	storagetest.MustOpen(t, dir, storage.Options{})
	if n := len(storagetest.OpenFilesUnder(t, dir)); n != 24 {
		t.Errorf("after the others were closed, a table maps %d of its 24 shards", n)
	}
}
