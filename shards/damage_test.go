package shards_test

import (
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/shards"
)

// eventLog collects strings, such as warnings. It is safe for concurrent use.
type events struct {
	mu  sync.Mutex
	all []string
}

func (e *events) add(text string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.all = append(e.all, text)
}

// drain returns the collected strings in sorted order, and clears the log.
func (e *events) take() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	all := e.all
	e.all = nil
	slices.Sort(all)
	return all
}

// simulateReboot changes the boot ID that the cache sees until the end of the test.
func reboot(t *testing.T) {
	before := cachedir.BootID
	cachedir.BootID = func() string { return before() + " again" }
	t.Cleanup(func() { cachedir.BootID = before })
}

// recordChecksumReads returns a log that receives the directory name of each cached shard that is opened for checksum
// verification.
func watchChecks(t *testing.T) *events {
	parts := new(events)
	cachedir.OpenToCheck = func(name string) (*os.File, error) {
		if part, ok := strings.CutSuffix(filepath.ToSlash(name), "/shards/part-00000.arrow"); ok {
			parts.add(filepath.Base(part))
		}
		return os.Open(name)
	}
	t.Cleanup(func() { cachedir.OpenToCheck = os.Open })
	return parts
}

// rewriteFile replaces the content of a file with the result of change. If crash is true, it preserves the
// modification time, to simulate corruption caused by a system crash.
func rewrite(t *testing.T, name string, crash bool, change func([]byte) []byte) {
	t.Helper()
	info, err := os.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(name)
	if err = errors.Join(err, os.WriteFile(name, change(content), 0o666)); err == nil && crash {
		err = os.Chtimes(name, info.ModTime(), info.ModTime())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// zeroThirdQuarter overwrites the third quarter of content with zeros, and returns content.
func withHole(content []byte) []byte {
	clear(content[len(content)/2 : len(content)*3/4])
	return content
}

// sequentialStep returns a batch.Step that selects rows 0 to n-1.
func stepOf(n int) (step batch.Step) {
	for i := range n {
		step.Samples = append(step.Samples, i)
	}
	return step
}

func TestDamagedShardIsDecodedAgain(t *testing.T) {
	for _, small := range []int64{0, 1 << 30} {
		for _, crash := range []bool{false, true} {
			t.Run(fmt.Sprintf("small=%d,crash=%v", small, crash), func(t *testing.T) {
				defer shards.SetSmall(small)()
				var warnings events
				data := writeParts(t, 2000, 2000, 2000)
				opts := shards.Options{Cache: t.TempDir(), Warn: warnings.add}
				checkRows(t, open(t, data, opts), stepOf(6000))
				for _, name := range matches(t, opts.Cache, "*", "0000[12]", "shards", "*.arrow") {
					rewrite(t, name, crash, withHole)
				}
				if crash {
					reboot(t)
				}
				for _, want := range []int{1, 0} {
					checkRows(t, open(t, data, opts), stepOf(6000))
					got := warnings.take()
					if len(got) != want || want > 0 && !strings.Contains(got[0], "contains corrupt files") {
						t.Errorf("the warnings are %q, want %d", got, want)
					}
				}
			})
		}
	}
}

// A cached shard's checksum is verified only when the shard is first used after a reboot or a modification. If
// several tables share the cache, only one of them verifies it.
func TestChecksAreLazyAndShared(t *testing.T) {
	defer shards.SetSmall(0)()
	checked := watchChecks(t)
	data := writeParts(t, 100, 100, 100)
	opts := shards.Options{Cache: t.TempDir(), Warn: func(text string) { t.Error(text) }}
	expect := func(when string, step batch.Step, want ...string) {
		t.Helper()
		var ranks sync.WaitGroup
		for range 4 {
			table := open(t, data, opts)
			ranks.Go(func() { checkRows(t, table, step) })
		}
		ranks.Wait()
		if got := checked.take(); !slices.Equal(got, want) {
			t.Errorf("%s, it reads the parts %q, want %q", when, got, want)
		}
	}
	expect("at a cold start", stepOf(300))
	expect("at a warm start", stepOf(300))
	reboot(t)
	opts.CacheSize = 1 // data that is already cached needs no additional space
	expect("after a reboot", batch.Step{Samples: []int{150}}, "00001")
	if err := open(t, data, opts).Follow(func(int, int) iter.Seq[batch.Step] { return slices.Values([]batch.Step{stepOf(300)}) }); err != nil {
		t.Error(err)
	}
	opts.CacheSize = 0
	expect("for the other rows", stepOf(300), "00000", "00002")
	expect("at the next start", stepOf(300))
	rewrite(t, matches(t, opts.Cache, "*", "00002", "shards", "*.arrow")[0], false, slices.Clone)
	expect("after a shard was touched", stepOf(300), "00002")
	expect("at the last start", stepOf(300))
}

// If a cached shard is corrupt and the server denies a new download, the error reports both problems. Reading
// succeeds again once the server recovers.
func TestDamageWithoutTheSource(t *testing.T) {
	server := testserver.Dir(t, writeParts(t, 2000, 2000))
	url := server.URL + "/{000..001}.idx"
	opts := shards.Options{Cache: t.TempDir(), Warn: func(string) {}}
	checkRows(t, open(t, url, opts), stepOf(4000))
	shard := matches(t, opts.Cache, "*", "00001", "shards", "*.arrow")[0]
	rewrite(t, shard, false, withHole)
	table := open(t, url, opts)
	server.SetFault(testserver.Status(403, ""))
	checkRows(t, table, stepOf(2000))
	for range 2 {
		_, err := table.Read(t.Context(), stepOf(4000))
		if err == nil || !strings.Contains(err.Error(), shard+": the cache file is corrupt") || !strings.Contains(err.Error(), "403") {
			t.Errorf("Read error = %v, want both the corrupt cache file and status 403", err)
		}
	}
	server.SetFault(nil)
	checkRows(t, table, stepOf(4000))
}

// When a dataset gains a file, its new cache entry links to the shards of the old entry. Corruption in a linked shard
// is still detected and repaired.
func TestDamageInLinkedPart(t *testing.T) {
	var warnings events
	data := writeParts(t, 2000, 2000, 2000)
	last := filepath.Join(data, "002.idx")
	aside := filepath.Join(t.TempDir(), "002.idx")
	opts := shards.Options{Cache: t.TempDir(), Warn: warnings.add}
	if err := os.Rename(last, aside); err != nil {
		t.Fatal(err)
	}
	open(t, data, opts).Close()
	rewrite(t, matches(t, opts.Cache, "*", "00001", "shards", "*.arrow")[0], false, withHole)
	if err := os.Rename(aside, last); err != nil {
		t.Fatal(err)
	}
	checked := watchChecks(t)
	checkRows(t, open(t, data, opts), stepOf(6000))
	if got := slices.Compact(checked.take()); !slices.Equal(got, []string{"00001"}) || len(warnings.take()) != 1 {
		t.Errorf("it checks the parts %q, want only the damaged one, and a warning", got)
	}
}

// formatTable opens the dataset at path, and returns its schema, shard sizes and values as text. If opening or
// reading fails, it returns the error message instead.
func describeRows(t *testing.T, path string, opts shards.Options) string {
	t.Helper()
	table, err := shards.Open(path, opts)
	if err != nil {
		return err.Error()
	}
	defer table.Close()
	b, err := table.Read(t.Context(), stepOf(table.Len()))
	if err != nil {
		return err.Error()
	}
	defer b.Release()
	text := fmt.Sprintln(table.Columns(), table.Categories(), table.Rows())
	for _, f := range table.Fields() {
		text += fmt.Sprintln(b.Column(f.Name).Data, b.Column(f.Name).Offsets)
	}
	return text
}

// Corrupting any single file in the cache does not change the rows that are read. This includes metadata, cached file
// listings, and entries that a table reuses for a subset of their columns.
func TestDamageInAnyFile(t *testing.T) {
	files := map[string]string{}
	for i := range 80 {
		files[fmt.Sprint(i/40, ".jsonl")] += fmt.Sprintf(`{"id": %d, "kind": "k%d", "any": %s}`+"\n", 1000+i, i%3, []string{`1`, `{"a": [1]}`}[i%2])
	}
	url := newWatchedStore(t, putFiles(t, t.TempDir(), files)).url + "{0..1}.jsonl"
	wide := shards.Options{Cache: t.TempDir(), Types: map[string]string{"kind": "category"}, Warn: func(string) {}}
	narrow := wide
	narrow.Columns = []string{"id", "kind"}
	wantWide := describeRows(t, url, wide)
	wantNarrow := describeRows(t, url, narrow)
	var names []string
	_ = fs.WalkDir(os.DirFS(wide.Cache), ".", func(name string, e fs.DirEntry, _ error) error {
		if e.Type().IsRegular() {
			names = append(names, name)
		}
		return nil
	})
	for _, want := range []string{"about.json", "plan-", "notes.log", "columns/", ".arrow", ".seal", ".list"} {
		if !strings.Contains(fmt.Sprint(names), want) || !strings.Contains(wantNarrow, "k2") {
			t.Fatalf("the cache has %q, without %s, for %s", names, want, wantNarrow)
		}
	}
	reboot(t)
	changes := map[string]func([]byte) []byte{
		"a hole": withHole,
		"empty":  func([]byte) []byte { return nil },
		"other digits": func(content []byte) []byte {
			return []byte(strings.NewReplacer("40", "39", "k2", "k7", "true", "null").Replace(string(content)))
		},
	}
	filled := wide.Cache
	for _, name := range thinned(names) {
		for what, change := range changes {
			wide.Cache = copyOfDir(t, filled)
			narrow.Cache = wide.Cache
			rewrite(t, filepath.Join(wide.Cache, name), true, change)
			if describeRows(t, url, narrow) != wantNarrow || describeRows(t, url, wide) != wantWide {
				t.Errorf("%s, %s: the table is %.300s", name, what, describeRows(t, url, wide))
			}
		}
	}
}
