package discovery_test

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// checkOpen opens a dataset. It must fail with an error that contains cause, or succeed if cause is empty.
func checkOpen(t *testing.T, path, cause string) {
	t.Helper()
	table, err := storage.Open(path, storage.Options{Cache: t.TempDir(), Timeout: time.Millisecond, Warn: func(string) {}})
	if err == nil {
		table.Close()
	}
	if (err == nil) != (cause == "") || err != nil && !strings.Contains(err.Error(), cause) {
		t.Errorf("opening %s: got error %v, want %q", path, err, cause)
	}
}

// A forbidden directory makes Open fail only if it may describe the dataset.
func TestForbiddenDirectories(t *testing.T) {
	needs.Unix(t, "permissions of directories")
	if os.Geteuid() == 0 {
		t.Skip("root may read every directory")
	}
	for _, c := range []struct {
		forbidden, path string
		mode            os.FileMode
		cause           string
	}{
		{"table/data/_delta_log", "table/data", 0, "permission denied"},
		{"table/data/_delta_log", "table/data/*.parquet", 0, "permission denied"},
		{"table/data/lost+found", "table/data", 0, ""},
		{"table/data/_private", "table/data", 0, ""},
		{"table/metadata", "table/data/*.parquet", 0, ""},
		{"table", "table/data/*.parquet", 0o100, ""},
		{"table/data", "table/data/part-0-tid-1-a.parquet", 0o100, ""},
	} {
		root := t.TempDir()
		forbidden := filepath.Join(root, c.forbidden)
		for _, dir := range []string{forbidden, filepath.Join(root, "table/data")} {
			if err := os.MkdirAll(dir, 0o777); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.WriteFile(root+"/table/data/part-0-tid-1-a.parquet", []byte(storagetest.EncodeParquet(t, struct{ N int64 }{1})), 0o666); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(forbidden, c.mode); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { os.Chmod(forbidden, 0o700) })
		checkOpen(t, root+"/"+c.path, c.cause)
	}
}

// A file that is named opens whatever the server answers for an optional file.
func TestOptionalRemoteFiles(t *testing.T) {
	for _, status := range []int{http.StatusNotFound, http.StatusForbidden, http.StatusTeapot} {
		server := testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/rank-0.jsonl" {
				w.WriteHeader(status)
				return
			}
			http.ServeContent(w, r, "", time.Unix(1e9, 0), strings.NewReader(`{"id":1}`+"\n"))
		}))
		checkOpen(t, server.URL+"/rank-0.jsonl", "")
	}
}

// A failed lookup of a log is an error, but a cached dataset still opens if the whole server is unavailable.
func TestLogLookupDuringAnOutage(t *testing.T) {
	bucket := &testserver.Bucket{}
	server := testserver.StartS3(t, bucket)
	bucket.Put("t/k=1/a.parquet", []byte(storagetest.EncodeParquet(t, struct{ N int64 }{7})))
	path := "s3://" + bucket.Name + "/t/k=1/"
	opts := storage.Options{Cache: t.TempDir(), Timeout: time.Millisecond, Warn: func(string) {}}
	isLog := func(r *http.Request) bool { return strings.Contains(r.URL.String(), "_delta_log") }
	for _, c := range []struct {
		name  string
		fault testserver.Fault
		rows  string
	}{
		{"no fault", nil, "7"},
		{"a policy that allows only the prefix", testserver.If(isLog, testserver.Status(http.StatusForbidden, "AccessDenied")), "7"},
		{"a failed lookup", testserver.If(isLog, testserver.Status(http.StatusTeapot, "Broken")), ""},
		{"an outage", testserver.Status(http.StatusServiceUnavailable, "SlowDown"), "7"},
	} {
		server.SetFault(c.fault)
		rows, err := storagetest.ReadFirstColumn(t, path, opts)
		if rows != c.rows || err != nil && !strings.HasSuffix(err.Error(), "list them in braces") {
			t.Errorf("%s: got rows %q and error %v, want rows %q", c.name, rows, err, c.rows)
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
		os.WriteFile(dir+"/part-0-tid-1-a.parquet", []byte(storagetest.EncodeParquet(t, struct{ N int64 }{1})), 0o666),
	)
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{dir, dir + "/*.parquet"} {
		checkOpen(t, path, "00000000000000000001.json")
	}
	checkOpen(t, dir+"/part-0-tid-1-a.parquet", "")
}

// A listed file that only an optional check reads causes a warning if it is unreadable, and the dataset opens.
func TestUnreadableListedFileCausesOnlyAWarning(t *testing.T) {
	server, bucket := serveBucket(t, map[string]string{"a.jsonl": `{"id":1}` + "\n", "extra.dvc": "outs: []\n"})
	isPointer := func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/extra.dvc") }
	server.SetFault(testserver.If(isPointer, testserver.Status(http.StatusTeapot, "Broken")))
	var warnings []string
	opts := storage.Options{Cache: t.TempDir(), Timeout: time.Millisecond, Warn: func(text string) { warnings = append(warnings, text) }}
	storagetest.MustOpen(t, bucket, opts)
	if got, want := strings.Join(warnings, "\n"), "so it was not checked: "+bucket+"/extra.dvc"; !strings.Contains(got, want) {
		t.Errorf("got the warnings %q, want %q", got, want)
	}
}
