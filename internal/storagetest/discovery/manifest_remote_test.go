package discovery_test

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestOpeningManifestReadsListedShards(t *testing.T) {
	const last = "part-00002.arrow"
	var none storage.Options
	dir := storagetest.NewRaggedTable(20).Write(t, 7, 3)
	store := storagetest.NewRecordingServer(t, dir)
	local, remote := filepath.Join(dir, "index.json"), store.BaseURL+"index.json"
	file := storagetest.WriteIndex(t, remote, filepath.Join(t.TempDir(), "a.index"), none)
	storagetest.MustOpen(t, remote, storagetest.QuietOptions(t, none))
	if got := store.TakeDownloads(); slices.Contains(got, last) {
		t.Errorf("counting has read %q", got)
	}
	t.Chdir(dir)
	storagetest.CheckSameContent(t, dir, none, none, local, "index.json", "./index.json", remote, file, storagetest.WriteIndex(t, local, file+"2", none))
	if rows := storagetest.MustOpen(t, local, storagetest.QuietOptions(t, storage.Options{Field: "shards"})).Len(); rows != 3 {
		t.Errorf("as JSON, it has %d rows", rows)
	}
	if err := os.Remove(last); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{local, remote} {
		if _, err := storagetest.SummarizeDataset(t, path, none); err == nil || !strings.Contains(err.Error(), last) {
			t.Errorf("%s without a shard: %v", path, err)
		}
	}
}

func TestCachedRemoteManifestOpensOffline(t *testing.T) {
	dir, opts := storagetest.NewRaggedTable(20).Write(t, 7, 3), storage.Options{Cache: t.TempDir()}
	server := testserver.StartOn(t, freeport.Listen(t), http.FileServer(http.Dir(dir)))
	for range 2 {
		storagetest.CheckSameContent(t, dir, opts, opts, server.URL+"/index.json")
		server.Close()
	}
}
