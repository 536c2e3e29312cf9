package mapped

import (
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
)

// Columns that ShouldStore excludes still count toward the shard size limit of 128 MiB.
func TestOmittedColumnsCountTowardShardSize(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "out")
	w, err := Create(dir, WriterConfig{Volatile: true, ShouldStore: func(name string) bool { return name == "id" }})
	row := []batch.Column{batch.Ragged("photo", [][]byte{make([]byte, 4<<20)}), batch.Values("id", []int64{7})}
	for i := 0; i < 40 && err == nil; i++ {
		err = w.Write(row, nil)
	}
	if err != nil || w.Close() != nil {
		t.Fatal("the shards weren't written:", err)
	}
	index, err := manifest.Read(dir)
	if err != nil || len(index.Shards) != 2 || index.Shards[0].Rows != 32 || index.Shards[0].Bytes > 100_000 {
		t.Errorf("got manifest %+v and error %v, want two shards, the first with 32 rows and at most 100 KB", index, err)
	}
}
