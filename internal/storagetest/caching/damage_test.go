package caching_test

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
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// eventLog collects strings, such as warnings. It is safe for concurrent use.
type eventLog struct {
	mu  sync.Mutex
	all []string
}

func (e *eventLog) add(text string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.all = append(e.all, text)
}

// drain returns the collected strings in sorted order, and clears the log.
func (e *eventLog) drain() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	all := e.all
	e.all = nil
	slices.Sort(all)
	return all
}

// simulateReboot changes the boot ID that the cache sees until the end of the test.
func simulateReboot(t *testing.T) {
	before := cachedir.BootID
	cachedir.BootID = func() string { return before() + " again" }
	t.Cleanup(func() { cachedir.BootID = before })
}

// recordChecksumReads returns a log that receives the directory name of each cached shard that is opened for checksum
// verification.
func recordChecksumReads(t *testing.T) *eventLog {
	parts := new(eventLog)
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
func rewriteFile(t *testing.T, name string, crash bool, change func([]byte) []byte) {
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
func zeroThirdQuarter(content []byte) []byte {
	clear(content[len(content)/2 : len(content)*3/4])
	return content
}

// sequentialStep returns a batch.Step that selects rows 0 to n-1.
func sequentialStep(n int) (step batch.Step) {
	for i := range n {
		step.Samples = append(step.Samples, i)
	}
	return step
}

func TestCorruptCachedShardIsDecodedAgain(t *testing.T) {
	for _, small := range []int64{0, 1 << 30} {
		for _, crash := range []bool{false, true} {
			t.Run(fmt.Sprintf("small=%d,crash=%v", small, crash), func(t *testing.T) {
				defer storagetest.SetMaxEagerBytes(small)()
				var warnings eventLog
				data := storagetest.WriteIDXFiles(t, 2000, 2000, 2000)
				opts := storage.Options{Cache: t.TempDir(), Warn: warnings.add}
				checkIDXDataset(t, data, opts, sequentialStep(6000))
				for _, name := range storagetest.MustGlob(t, opts.Cache, "*", "0000[12]", "shards", "*.arrow") {
					rewriteFile(t, name, crash, zeroThirdQuarter)
				}
				if crash {
					simulateReboot(t)
				}
				for _, want := range []int{1, 0} {
					storagetest.CheckIDXRows(t, storagetest.MustOpen(t, data, opts), sequentialStep(6000))
					got := warnings.drain()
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
func TestCacheChecksumsAreVerifiedLazilyAndOnce(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	checked := recordChecksumReads(t)
	data := storagetest.WriteIDXFiles(t, 100, 100, 100)
	opts := storage.Options{Cache: t.TempDir(), Warn: func(text string) { t.Error(text) }}
	expect := func(when string, step batch.Step, want ...string) {
		t.Helper()
		var ranks sync.WaitGroup
		for range 4 {
			table := storagetest.MustOpen(t, data, opts)
			defer table.Close()
			ranks.Go(func() { storagetest.CheckIDXRows(t, table, step) })
		}
		ranks.Wait()
		if got := checked.drain(); !slices.Equal(got, want) {
			t.Errorf("%s, it reads the parts %q, want %q", when, got, want)
		}
	}
	expect("at a cold start", sequentialStep(300))
	expect("at a warm start", sequentialStep(300))
	simulateReboot(t)
	opts.CacheSize = 1 // data that is already cached needs no additional space
	expect("after a reboot", batch.Step{Samples: []int{150}}, "00001")
	follower := storagetest.MustOpen(t, data, opts)
	if err := follower.Follow(func(int, int) iter.Seq[batch.Step] { return slices.Values([]batch.Step{sequentialStep(300)}) }); err != nil {
		t.Error(err)
	}
	opts.CacheSize = 0
	expect("for the other rows", sequentialStep(300), "00000", "00002")
	expect("at the next start", sequentialStep(300))
	follower.Close()
	rewriteFile(t, storagetest.MustGlob(t, opts.Cache, "*", "00002", "shards", "*.arrow")[0], false, slices.Clone)
	expect("after a shard was touched", sequentialStep(300), "00002")
	expect("at the last start", sequentialStep(300))
}

// If a cached shard is corrupt and the server denies a new download, the error reports both problems. Reading
// succeeds again once the server recovers.
func TestCorruptCacheWithUnavailableSource(t *testing.T) {
	server := testserver.Dir(t, storagetest.WriteIDXFiles(t, 2000, 2000))
	url := server.URL + "/{000..001}.idx"
	opts := storage.Options{Cache: t.TempDir(), Warn: func(string) {}}
	checkIDXDataset(t, url, opts, sequentialStep(4000))
	shard := storagetest.MustGlob(t, opts.Cache, "*", "00001", "shards", "*.arrow")[0]
	rewriteFile(t, shard, false, zeroThirdQuarter)
	table := storagetest.MustOpen(t, url, opts)
	server.SetFault(testserver.Status(403, ""))
	storagetest.CheckIDXRows(t, table, sequentialStep(2000))
	for range 2 {
		_, err := table.Read(t.Context(), sequentialStep(4000))
		if err == nil || !strings.Contains(err.Error(), shard+": the cache file is corrupt") || !strings.Contains(err.Error(), "403") {
			t.Errorf("Read error = %v, want both the corrupt cache file and status 403", err)
		}
	}
	server.SetFault(nil)
	storagetest.CheckIDXRows(t, table, sequentialStep(4000))
}

// When a dataset gains a file, its new cache entry links to the shards of the old entry. Corruption in a linked shard
// is still detected and repaired.
func TestCorruptionInReusedShardIsDetected(t *testing.T) {
	var warnings eventLog
	data := storagetest.WriteIDXFiles(t, 2000, 2000, 2000)
	last := filepath.Join(data, "002.idx")
	aside := filepath.Join(t.TempDir(), "002.idx")
	opts := storage.Options{Cache: t.TempDir(), Warn: warnings.add}
	if err := os.Rename(last, aside); err != nil {
		t.Fatal(err)
	}
	storagetest.MustOpen(t, data, opts).Close()
	rewriteFile(t, storagetest.MustGlob(t, opts.Cache, "*", "00001", "shards", "*.arrow")[0], false, zeroThirdQuarter)
	if err := os.Rename(aside, last); err != nil {
		t.Fatal(err)
	}
	checked := recordChecksumReads(t)
	storagetest.CheckIDXRows(t, storagetest.MustOpen(t, data, opts), sequentialStep(6000))
	if got := slices.Compact(checked.drain()); !slices.Equal(got, []string{"00001"}) || len(warnings.drain()) != 1 {
		t.Errorf("it checks the parts %q, want only the damaged one, and a warning", got)
	}
}

// formatTable opens the dataset at path, and returns its schema, shard sizes and values as text. If opening or
// reading fails, it returns the error message instead.
func formatTable(t *testing.T, path string, opts storage.Options) string {
	t.Helper()
	table, err := storage.Open(path, opts)
	if err != nil {
		return err.Error()
	}
	defer table.Close()
	b, err := table.Read(t.Context(), sequentialStep(table.Len()))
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
func TestCacheCorruptionDoesNotChangeRows(t *testing.T) {
	long.Test(t)
	files := map[string]string{}
	for i := range 80 {
		files[fmt.Sprint(i/40, ".jsonl")] += fmt.Sprintf(`{"id": %d, "kind": "k%d", "any": %s}`+"\n", 1000+i, i%3, []string{`1`, `{"a": [1]}`}[i%2])
	}
	url := storagetest.NewRecordingServer(t, storagetest.WriteFiles(t, t.TempDir(), files)).BaseURL + "{0..1}.jsonl"
	wide := storage.Options{Cache: t.TempDir(), Types: map[string]string{"kind": "category"}, Warn: func(string) {}}
	narrow := wide
	narrow.Columns = []string{"id", "kind"}
	wantWide := formatTable(t, url, wide)
	wantNarrow := formatTable(t, url, narrow)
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
	simulateReboot(t)
	changes := map[string]func([]byte) []byte{
		"a hole": zeroThirdQuarter,
		"empty":  func([]byte) []byte { return nil },
		"other digits": func(content []byte) []byte {
			return []byte(strings.NewReplacer("40", "39", "k2", "k7", "true", "null").Replace(string(content)))
		},
	}
	filled := wide.Cache
	for _, name := range storagetest.SubsampleUnlessLong(t, names) {
		for what, change := range changes {
			wide.Cache = storagetest.CopyToTempDir(t, filled)
			narrow.Cache = wide.Cache
			rewriteFile(t, filepath.Join(wide.Cache, name), true, change)
			if formatTable(t, url, narrow) != wantNarrow || formatTable(t, url, wide) != wantWide {
				t.Errorf("%s, %s: the table is %.300s", name, what, formatTable(t, url, wide))
			}
		}
	}
}
