package shards_test

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/shards"
)

// openForWarnings opens and closes a dataset, and returns its warnings.
func openForWarnings(t *testing.T, path string) string {
	t.Helper()
	var warnings []string
	opts := shards.Options{Cache: t.TempDir(), Timeout: time.Millisecond, Warn: func(message string) { warnings = append(warnings, message) }}
	table, err := shards.Open(path, opts)
	if err != nil {
		t.Fatal(err)
	}
	table.Close()
	return strings.Join(warnings, "\n")
}

// A forbidden directory never makes Open fail. It causes a warning only if it may describe the dataset.
func TestForbiddenDirectories(t *testing.T) {
	needs.Unix(t, "permissions of directories")
	if os.Geteuid() == 0 {
		t.Skip("root may read every directory")
	}
	for _, c := range []struct {
		forbidden, path string
		mode            os.FileMode
		warns           bool
	}{
		{"table/data/_delta_log", "table/data", 0, true},
		{"table/data/_delta_log", "table/data/*.parquet", 0, true},
		{"table/data/lost+found", "table/data", 0, false},
		{"table/metadata", "table/data/*.parquet", 0, false},
		{"table", "table/data/*.parquet", 0o100, false},
		{"table/data", "table/data/part-0-tid-1-a.parquet", 0o100, false},
	} {
		root := t.TempDir()
		forbidden := filepath.Join(root, c.forbidden)
		for _, dir := range []string{forbidden, filepath.Join(root, "table/data")} {
			if err := os.MkdirAll(dir, 0o777); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.WriteFile(root+"/table/data/part-0-tid-1-a.parquet", []byte(encodeParquet(t, struct{ N int64 }{1})), 0o666); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(forbidden, c.mode); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { os.Chmod(forbidden, 0o700) })
		if got := openForWarnings(t, root+"/"+c.path); c.warns != strings.Contains(got, "permission denied") || !c.warns && got != "" {
			t.Errorf("opening %s without access to %s: the warnings are %q", c.path, c.forbidden, got)
		}
	}
}

// A server's answer for an optional file causes a warning, unless it may mean that the file is absent.
func TestOptionalRemoteFiles(t *testing.T) {
	for status, warns := range map[int]bool{http.StatusNotFound: false, http.StatusForbidden: false, http.StatusTeapot: true} {
		server := testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/rank-0.jsonl" {
				w.WriteHeader(status)
				return
			}
			http.ServeContent(w, r, "", time.Unix(1e9, 0), strings.NewReader(`{"id":1}`+"\n"))
		}))
		if got := openForWarnings(t, server.URL+"/rank-0.jsonl"); warns != strings.Contains(got, http.StatusText(status)) || !warns && got != "" {
			t.Errorf("with the status %d for the marker of an unfinished job, the warnings are %q", status, got)
		}
	}
}

// A broken link in a table's log hides neither the log nor the failure to read it.
func TestBrokenLinkInTableLog(t *testing.T) {
	needs.Unix(t, "symbolic links")
	dir := t.TempDir()
	err := errors.Join(
		os.Mkdir(dir+"/_delta_log", 0o777),
		os.WriteFile(dir+"/_delta_log/00000000000000000000.json", []byte(`{"remove":{"path":"part-0-tid-1-a.parquet"}}`), 0o666),
		os.Symlink("gone", dir+"/_delta_log/00000000000000000001.json"),
		os.WriteFile(dir+"/part-0-tid-1-a.parquet", []byte(encodeParquet(t, struct{ N int64 }{1})), 0o666),
	)
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{dir, dir + "/*.parquet"} {
		if got := openForWarnings(t, path); !strings.Contains(got, "00000000000000000001.json") {
			t.Errorf("opening %s: the warnings are %q, want one that names the link", path, got)
		}
	}
}
