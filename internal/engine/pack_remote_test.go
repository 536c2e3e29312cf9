package engine_test

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// With stored lengths, opening remote chats downloads a shard only to inspect a likely error, and then only one.
func TestPackDownloadsRemoteChatsOnlyForLikelyErrors(t *testing.T) {
	dir := t.TempDir()
	ones := mapRows(rowsUpTo(100), func(row int) []int32 { return slices.Repeat([]int32{1}, 2+row%7) })
	w, err := write.Create(filepath.Join(dir, "chats"), write.WriterConfig{RowsPerShard: 20})
	if err == nil {
		err = w.Write(batch.Ragged("input_ids", ones), batch.Ragged("attention_mask", ones), batch.Ragged("completion_mask", ones))
		err = errors.Join(err, w.Close())
	}
	if err == nil {
		_, err = storage.WriteIndex(filepath.Join(dir, "chats"), filepath.Join(dir, "chats.index"), storage.IndexOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	for packing, want := range map[engine.Packing]int{
		{Length: 8, LossMask: "completion_mask"}:                     0,
		{Length: 6, LossMask: "completion_mask", TooLong: "drop"}:    0,
		{Length: 6, LossMask: "completion_mask", Strategy: "concat"}: 0,
		{Length: 6, LossMask: "completion_mask"}:                     1,
		{Length: 8}:                                                  1,
	} {
		server := testserver.Dir(t, dir) // a shared server might still receive the requests that Close has canceled
		cfg := engine.Config{BatchSize: 2}
		cfg.Cache = t.TempDir()
		openDataset(t, engine.Files(server.URL+"/chats.index", storage.Options{}).Pack(packing), cfg).Close()
		downloaded := map[string]bool{}
		for _, r := range server.Requests(".arrow") {
			downloaded[r.Path] = true
		}
		if len(downloaded) != want {
			t.Errorf("%+v: Open downloaded %v, want %d files", packing, downloaded, want)
		}
	}
}
