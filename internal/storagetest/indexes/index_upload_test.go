package indexes_test

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestWriteIndexUploadsToObjectStorage(t *testing.T) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	bucket := &testserver.Bucket{}
	server := testserver.StartS3(t, bucket)
	root, local := "s3://"+bucket.Name+"/", filepath.Join(t.TempDir(), "data")
	if err := os.Mkdir(local, 0o777); err != nil {
		t.Fatal(err)
	}
	for i := range 4 {
		name, content := fmt.Sprintf("%d.jsonl", i), []byte("{\"n\":1}\n{\"n\":2}\n")
		bucket.Put("data/"+name, content)
		if err := os.WriteFile(filepath.Join(local, name), content, 0o666); err != nil {
			t.Fatal(err)
		}
	}
	var warnings []string
	index := func(data, out string, part, parts int) (bool, error) {
		// A new cache simulates a different machine.
		opts := storage.Options{Cache: t.TempDir(), Warn: func(w string) { warnings = append(warnings, w) }}
		return storage.WriteIndex(data, out, storage.IndexOptions{Options: opts, Part: part, Parts: parts})
	}
	wantRows := func(url string, want int) {
		t.Helper()
		if rows, _, err := storagetest.ReadAllWithWarnings(t, url, storage.Options{}); rows != want || err != nil {
			t.Errorf("%s: %d rows, error %v, want %d", url, rows, err, want)
		}
	}

	before := bucket.Keys()
	for i, part := range []int{2, 0, 2, 1, 0} {
		server.Reset()
		complete, err := index(root+"data", root+"all.index", part, 3)
		if complete != (i >= 3) || err != nil {
			t.Fatalf("run %d: complete is %t, error %v", i, complete, err)
		}
		if reads := server.Requests("2.jsonl"); i == 3 && len(reads) > 0 {
			t.Errorf("the last job read a file that another job had indexed: %v", reads)
		}
	}
	wantRows(root+"all.index", 8)
	if keys := bucket.Keys(); !slices.Equal(keys[1:], before) || warnings != nil {
		t.Errorf("the objects are %q, and the warnings %q", keys, warnings)
	}

	for _, c := range []struct {
		data, out string
		rows      int
	}{{root + "data/0.jsonl", "all.index", 2}, {local, "all.index", 8}, {local, "data/local.index", 8}, {root + "data/", "data/local.index", 8}} {
		if _, err := index(c.data, root+c.out, 0, 1); err != nil {
			t.Fatal(err)
		}
		wantRows(root+c.out, c.rows)
	}
	if len(warnings) != 2 || !strings.Contains(warnings[0], "the same bucket") {
		t.Errorf("warnings = %q, want 2, the first about using the same bucket", warnings)
	}

	// The output is checked before the dataset is opened, so these errors are not about the missing dataset.
	for _, out := range []string{"data/0.jsonl", "data"} {
		if _, err := index(root+"missing", root+out, 0, 1); !errors.Is(err, fs.ErrExist) {
			t.Errorf("output %s: got %v, want fs.ErrExist", out, err)
		}
	}
	bucket.SetReadOnly(true)
	if _, err := index(root+"missing", root+"new.index", 0, 1); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("a read-only bucket: %v", err)
	}
	bucket.SetReadOnly(false)
	if _, err := index(root+"data", root+"data/x.jsonl", 0, 1); err == nil || !strings.Contains(err.Error(), "mistaken for a data file") {
		t.Errorf("index named like a data file: got %v, want the name to be rejected", err)
	}

	for _, key := range []string{"all.index", "new.index"} {
		server.SetFault(testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, key) {
				bucket.Put(key, []byte("mine"))
			}
		}))
		_, err := index(root+"data", root+key, 0, 1)
		if content, _ := bucket.Get(key); !errors.Is(err, fs.ErrExist) || string(content) != "mine" {
			t.Errorf("%s appears meanwhile: error %v, content %.20q", key, err, content)
		}
	}
}
