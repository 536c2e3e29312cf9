package mapped

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

// Record batches and shards end at the same rows, whether the rows are written in blocks or one at a time.
func TestBlockSizeDoesNotChangeShards(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	ids, lists := make([]int64, 500), make([][]int32, 500)
	for i := range lists {
		ids[i], lists[i] = int64(i), make([]int32, r.IntN(3)*r.IntN(40))
	}
	// write returns the manifest, which has the size and checksum of each shard.
	write := func(blockRows int) string {
		dir := filepath.Join(t.TempDir(), "table")
		w, err := Create(dir, WriterConfig{Volatile: true})
		if err != nil {
			t.Fatal(err)
		}
		for first, end := 0, 0; first < len(ids); first, end = end, min(end+blockRows, len(ids)) {
			if err := w.Write([]batch.Column{batch.Values("id", ids[first:end]), batch.Ragged("list", lists[first:end])}, nil); err != nil {
				t.Fatal(err)
			}
			w.recordLimit.bytes, w.shardLimit.bytes = 200, 9000 // the first, empty write has set the defaults
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		index, err := os.ReadFile(filepath.Join(dir, "index.json"))
		if err != nil || len(w.index.Shards) < 3 {
			t.Fatalf("wrote %d shards (error: %v), want at least 3", len(w.index.Shards), err)
		}
		return string(index)
	}
	want := write(1)
	for _, blockRows := range []int{2, 7, 64, 500} {
		if got := write(blockRows); got != want {
			t.Errorf("blocks of %d rows give the manifest\n%s\nwant\n%s", blockRows, got, want)
		}
	}
}
