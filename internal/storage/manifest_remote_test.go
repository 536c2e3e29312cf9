package storage_test

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestOpeningManifestReadsListedShards(t *testing.T) {
	const last = "part-00002.arrow"
	var none storage.Options
	dir := newRaggedTable(20).write(t, 7, 3)
	store := newRecordingServer(t, dir)
	local, remote := filepath.Join(dir, "index.json"), store.url+"index.json"
	file := writeIndex(t, remote, filepath.Join(t.TempDir(), "a.index"), none)
	mustOpen(t, remote, quietOptions(t, none))
	if got := store.takeDownloads(); slices.Contains(got, last) {
		t.Errorf("counting has read %q", got)
	}
	t.Chdir(dir)
	checkSameContent(t, dir, none, none, local, "index.json", "./index.json", remote, file, writeIndex(t, local, file+"2", none))
	if rows := mustOpen(t, local, quietOptions(t, storage.Options{Field: "shards"})).Len(); rows != 3 {
		t.Errorf("as JSON, it has %d rows", rows)
	}
	if err := os.Remove(last); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{local, remote} {
		if _, err := summarizeDataset(t, path, none); err == nil || !strings.Contains(err.Error(), last) {
			t.Errorf("%s without a shard: %v", path, err)
		}
	}
}

func TestCachedRemoteManifestOpensOffline(t *testing.T) {
	dir, opts := newRaggedTable(20).write(t, 7, 3), storage.Options{Cache: t.TempDir()}
	server := testserver.StartOn(t, freeport.Listen(t), http.FileServer(http.Dir(dir)))
	for range 2 {
		checkSameContent(t, dir, opts, opts, server.URL+"/index.json")
		server.Close()
	}
}
