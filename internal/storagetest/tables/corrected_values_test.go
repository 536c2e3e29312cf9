package tables_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// As in pandas, sep="\s+" splits at any run of spaces and tabs. The file is long enough for the fast scanner, which
// must leave the rows with tabs to the general parser.
func TestWhitespaceSeparator(t *testing.T) {
	text, want := "a\tb  c\n", []int(nil)
	for row := range 3000 {
		form := "%d %d word\n"
		if row%100 < 5 {
			form = []string{"%d\t%d\tword\n", "\t%d \t %d word\t\n", "%d\t\t%d\t\"a\tb\"\r\n", "%d %d\tword \n", "%d %d \tword\n"}[row%100]
		}
		text, want = text+fmt.Sprintf(form, -row, row), append(want, row)
	}
	dir, opts := storagetest.InDirectory(t, storagetest.Tree{"a.csv": text + " \t\n"}), storage.Options{CSV: map[string]string{"sep": `\s+`}}
	if got := storagetest.ReadIntegers(t, dir, opts, "b"); !slices.Equal(got, want) {
		t.Errorf("column b has %d values, starting with %v; want 0 to 2999", len(got), got[:min(len(got), 9)])
	}
	storagetest.CheckWarning(t, dir, opts, len(want), "")
	lastTab := "a b\n" + strings.Repeat("1 word\n", 3000) + "1 word\t\n" + strings.Repeat("1 word\n", 100)
	if got := storagetest.ReadIntegers(t, storagetest.InDirectory(t, storagetest.Tree{"a.csv": lastTab}), storage.Options{CSV: opts.CSV, Types: map[string]string{"b": "category"}}, "b"); slices.Max(got) != 0 {
		t.Error("a tab at the end of a row is part of its last field")
	}
	opts.CSV["sep"] = " "
	if got := storagetest.ReadIntegers(t, storagetest.InDirectory(t, storagetest.Tree{"a.csv": "a b\nx\ty 7\n"}), opts, "b"); !slices.Equal(got, []int{7}) {
		t.Errorf("with a space as the separator, got %v, want [7]", got)
	}
}

// Up to v0.11, sep="\s+" did not split at tabs, and indexes recorded no revision of the separator.
func TestOlderIndexWithWhitespaceSeparator(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Tree{"a.csv": "a b\n1 2\n"})
	for separator, warning := range map[string]string{`\s+`: "did not split at tabs", " ": ""} {
		name := storagetest.WriteIndex(t, dir, t.TempDir()+"/a.index", storage.Options{CSV: map[string]string{"sep": separator}})
		if _, warnings, err := storagetest.ReadAllWithWarnings(t, name, storage.Options{}); err != nil || warnings != nil {
			t.Errorf("a new index gives %q and %v", warnings, err)
		}
		x, err := index.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		x.SeparatorRevision = 0
		content, err := x.Encode()
		if err := errors.Join(err, os.WriteFile(name, content, 0o666)); err != nil {
			t.Fatal(err)
		}
		_, warnings, err := storagetest.ReadAllWithWarnings(t, name, storage.Options{})
		if got := strings.Join(warnings, ""); err != nil || (got == "") != (warning == "") || !strings.Contains(got, warning) {
			t.Errorf("sep=%q: got %q and %v, want %q", separator, got, err, warning)
		}
	}
}

func TestIndexComparesTheMeaningOfCSVSettings(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Tree{"a.csv": "a\tb\n1\t2\n3\t4\n5\t6\n"})
	for _, c := range []struct{ key, stored, same, other string }{
		{"na_values", "[-999,-1]", "[-1, '-999']", "[-999]"}, {"header", "none", "None", "0"}, {"sep", `\t`, "\t", ","},
		{"skiprows", "[1,2]", "[2, 1]", "2"}, {"skip_blank_lines", "true", "True", "False"}, {"encoding", "latin-1", "latin1", "utf-8"},
	} {
		with := func(value string) storage.Options { return storage.Options{CSV: map[string]string{c.key: value}} }
		name := storagetest.WriteIndex(t, dir, t.TempDir()+"/a.index", with(c.stored))
		_, _, sameErr := storagetest.ReadAllWithWarnings(t, name, with(c.same))
		if _, _, otherErr := storagetest.ReadAllWithWarnings(t, name, with(c.other)); sameErr != nil || otherErr == nil {
			t.Errorf("%+v: got %v for the same meaning, and %v for another", c, sameErr, otherErr)
		}
	}
}

func TestRemoteIDXFollowsItsLabels(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Tree{"a-images-idx3-ubyte": "\x00\x00\x08\x03\x00\x00\x00\x02\x00\x00\x00\x01\x00\x00\x00\x01ab"})
	var isDown atomic.Bool
	server := testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isDown.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		http.FileServer(http.Dir(dir)).ServeHTTP(w, r)
	}))
	opts := storage.Options{Cache: t.TempDir(), Timeout: time.Second}
	check := func(want ...int) {
		t.Helper()
		if got := storagetest.ReadIntegers(t, server.URL+"/a-images-idx3-ubyte", opts, "label"); !slices.Equal(got, want) {
			t.Errorf("got the labels %v, want %v", got, want)
		}
	}
	for _, label := range []int{1, 7} {
		storagetest.WriteFiles(t, dir, storagetest.Tree{"a-labels-idx1-ubyte": "\x00\x00\x08\x01\x00\x00\x00\x02" + strings.Repeat(string(rune(label)), 2)})
		if err := os.Chtimes(dir+"/a-labels-idx1-ubyte", time.Time{}, time.Unix(1e9+int64(label), 0)); err != nil {
			t.Fatal(err)
		}
		check(label, label)
	}
	isDown.Store(true)
	check(7, 7)
}
