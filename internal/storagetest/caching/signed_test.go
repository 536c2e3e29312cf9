package caching_test

import (
	"cmp"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// startSignedURLServer starts an HTTP server that requires a password and a per-path signature, and returns its base
// URL with the credentials. A request selects a file by its path, or by the query parameter "id" or "file".
func startSignedURLServer(t *testing.T, files map[string]string) string {
	server := testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		if password != "hush" || !strings.HasPrefix(r.FormValue("sig"), "hush"+r.URL.Path[1:]) {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		http.ServeContent(w, r, "", time.Unix(1e9, 0), strings.NewReader(files[cmp.Or(r.FormValue("id"), r.FormValue("file"), r.URL.Path[1:])]))
	}))
	return strings.Replace(server.URL, "//", "//me:hush@", 1) + "/"
}

// Datasets can be opened through signed URLs, and a new signature reuses the cached data. Passwords and signatures
// never appear in the cache, in progress reports or in errors.
func TestSignedURLs(t *testing.T) {
	root := startSignedURLServer(t, map[string]string{
		"a.csv": "x\n1\n", "b.csv": "x\n2\n", "1": `{"one":1}`, "2": `{"two":2}`, "3": `{"two":3}`, "t.bin": "\x01\x01\x02\x02",
		// declares uint8 tokens
		"m.bin": "\x01\x01\x02\x02", "m.idx": "MMIDIDX\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01" +
			"\x01\x00\x00\x00\x00\x00\x00\x00" + strings.Repeat("\x00", 8) + "\x04\x00\x00\x00" + strings.Repeat("\x00", 8), // one sequence of 4
		"bad.jsonl": "{\"x\":1}\n{", "unknown": "\x00\x01",
	})
	opts := storage.Options{Cache: t.TempDir(), Tokens: 1, TokenType: batch.Uint16, Progress: func(p storage.Progress) {
		if strings.Contains(p.Source, "hush") {
			t.Errorf("progress report leaks a secret: %s", p.Source)
		}
	}}
	cached := func() (files int) {
		filepath.WalkDir(opts.Cache, func(name string, _ fs.DirEntry, _ error) error {
			if text, _ := os.ReadFile(name); strings.Contains(name+string(text), "hush") {
				t.Errorf("%s has a secret", name)
			}
			files++
			return nil
		})
		return files
	}
	for _, c := range []struct {
		path, column string // $ stands for the variable part of the signature
		rows         int
	}{
		{"{a.csv?sig=husha.csv$,b.csv?sig=hushb.csv$&se=$}", "x", 2},
		{"t.bin?sig=husht.bin$", "tokens", 2},
		{"{m.bin?sig=hushm.bin$,m.idx?sig=hushm.idx$}", "tokens", 4},
		{"get?sig=hushget$&file=a.csv", "x", 1},
		{"get?id=1&sig=hushget$", "one", 1}, // these files have the same name, size and modification time
		{"get?id=2&sig=hushget$", "two", 1},
		{"get?id={2,3}&sig=hushget$", "two", 2},
	} {
		var files [2]int
		for i, signature := range []string{"A", "B"} {
			table, err := storage.Open(root+strings.ReplaceAll(c.path, "$", signature), opts)
			if err != nil {
				t.Fatal(err)
			}
			if table.Len() != c.rows || table.Fields()[0].Name != c.column || strings.Contains(table.File(0), "hush") {
				t.Errorf("%s: %d rows of %v from %s", c.path, table.Len(), table.Fields(), table.File(0))
			}
			table.Close()
			files[i] = cached()
		}
		if files[0] != files[1] {
			t.Errorf("%s: a new signature makes a new copy in the cache", c.path)
		}
	}
	opts.TokenType = 0 // otherwise a file of unknown format would be read as tokens
	for _, path := range []string{"bad.jsonl?sig=hushbad.jsonl", "unknown?sig=hushunknown", "a.csv?sig=hush", "{a,b}{?sig=hush", "%zz?sig=hush", "?sig=hush"} {
		if _, err := storage.Open(root+path, opts); err == nil || strings.Contains(err.Error(), "hush") {
			t.Errorf("Open of %s: %v", path, err)
		}
		said := ""
		if _, err := verify.Dataset(root+path, storage.Options{}, nil, func(p verify.Problem) { said += p.File + p.Err.Error() }); err != nil {
			said += err.Error()
		}
		if said == "" || strings.Contains(said, "hush") {
			t.Errorf("Verify of %s: %q", path, said)
		}
	}
	cached()
}
