package scan_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest/streamtest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// repeatingFile is an io.ReaderAt that returns header followed by endless repetitions of text. It simulates a large
// file without allocating it.
type repeatingFile struct{ header, text string }

func (r repeatingFile) ReadAt(b []byte, off int64) (n int, err error) {
	for n < len(b) {
		if at := int(off) + n; at < len(r.header) {
			n += copy(b[n:], r.header[at:])
		} else {
			n += copy(b[n:], r.text[(at-len(r.header))%len(r.text):])
		}
	}
	return n, nil
}

// serve starts an HTTP server that serves about 256 MB of r at every path, except for .idx files.
func (r repeatingFile) serve(t *testing.T) *testserver.Server {
	size := int64(len(r.header) + 256_000_000/len(r.text)*len(r.text))
	return testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if strings.Contains(req.URL.Path, ".idx") {
			http.NotFound(w, req)
			return
		}
		w.Header().Set("Content-Type", "application/octet-stream")
		http.ServeContent(w, req, "", time.Unix(1e9, 0), io.NewSectionReader(r, 0, size))
	}))
}

func TestFirstWindowDoesNotDownloadWholeFiles(t *testing.T) {
	sample := buildTar("0.txt", longText)
	for ending, file := range map[string]repeatingFile{
		".jsonl": {"", documentLines(0, 1)},
		".csv":   {"id,text\n", "1," + longText + "\n"},
		".txt":   {"", longText + "\n"},
		".tar":   {"", sample[:len(sample)-1024] + strings.TrimSuffix(buildTar("1.txt", longText), sample[len(sample)-1024:])},
		".bin":   {"", longText},
	} {
		if testing.Short() && ending != ".txt" {
			continue
		}
		server := file.serve(t)
		opts, _ := withWarningLog(t, storage.Options{})
		if ending == ".bin" {
			opts.TokenType = batch.Uint16
		}
		s, err := storage.OpenStream(server.URL+"/{00..39}"+ending, opts)
		must(t, err)
		touched := map[string]bool{}
		for _, r := range server.Requests(ending) {
			if r.Bytes > 0 {
				touched[r.Path] = true
			}
		}
		if n := server.Bytes(""); n > 6<<20 || len(touched) > 10 || len(s.Files()) != 40 {
			t.Errorf("%s: opening %d files takes %d bytes of %d files", ending, len(s.Files()), n, len(touched))
		}
		scanner := s.Scan(t.Context(), []string{"37" + ending}, 0, storage.WindowLimit{Bytes: 3 << 20})
		w, err := scanner.Next()
		must(t, err)
		must(t, w.Close())
		must(t, s.Close())
		if n := server.Bytes("37" + ending); n > 12<<20 {
			t.Errorf("%s: a window of 3 MiB takes %d bytes", ending, n)
		}
		if n := dirSize(t, opts.Cache); n > 100<<10 {
			t.Errorf("%s: the cache has %d bytes", ending, n)
		}
	}
}

func dirSize(t *testing.T, dir string) (n int64) {
	must(t, filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			n += info.Size()
		}
		return err
	}))
	return n
}

func TestOpenStreamReadsOnlyFirstFile(t *testing.T) {
	bucket := &testserver.Bucket{PageSize: 20}
	content := []byte(buildParquet[document](t, documentLines(0, 1), 9))
	for i := range 50 {
		bucket.Put(fmt.Sprintf("data/%04d.parquet", i), content)
		bucket.Put(fmt.Sprintf("lines/%04d.jsonl", i), []byte(`{"id": 1}`))
	}
	server := testserver.StartS3(t, bucket)
	for prefix, ending := range map[string]string{"data": ".parquet", "lines": ".jsonl"} {
		s, _ := mustOpenStream(t, "s3://"+bucket.Name+"/"+prefix+"/", storage.Options{})
		for _, r := range server.Requests(ending) {
			if !strings.HasSuffix(r.Path, "/0000"+ending) {
				t.Errorf("opening asks for %s", r.Path)
			}
		}
		if len(s.Files()) != 50 || s.Files()[7].Name != "0007"+ending || !s.Head().Remote() || s.Head().Snapshot() == nil {
			t.Errorf("got %d files with %v at index 7, want 50 sorted remote files and a snapshot", len(s.Files()), s.Files()[7])
		}
	}
}

func TestSkippedRowGroupsAreNotDownloaded(t *testing.T) {
	content := buildParquet[document](t, documentLines(0, 100), 10)
	server := testserver.Dir(t, writeFiles(t, "a.parquet", content, "b.parquet", content))
	s, _ := mustOpenStream(t, server.URL+"/{a,b}.parquet", storage.Options{})
	all, err := streamtest.Scan(t.Context(), s, []string{"b.parquet"}, storage.Span{Row: 95}, storage.WindowLimit{})
	must(t, err)
	if n := server.Bytes("b.parquet"); len(all[0].Rows) != 5 || n > int64(len(content))/4 {
		t.Errorf("%d rows take %d of %d bytes", len(all[0].Rows), n, len(content))
	}
}

func heapInUse() int64 {
	runtime.GC()
	runtime.GC() // the second collection empties each sync.Pool
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// Scanners that are paused in the middle of a file must not block each other, and must hold at most 5 MiB of memory
// each.
func TestPausedScannersUseBoundedMemory(t *testing.T) {
	n := 2*runtime.GOMAXPROCS(0) + 2 // exceeds every concurrency limit that is based on the core count
	dir := writeFiles(t,
		"a.jsonl.zst", documentLines(0, 3*largeFileRows),
		"a.csv", "id,text\n"+numberedLines(0, 3*largeFileRows, "#,"+longText),
		"a.parquet", buildParquet[document](t, documentLines(0, 2*largeFileRows), 60))
	remote := testserver.Dir(t, dir).URL
	for _, path := range []string{dir + "/a.jsonl.zst", dir + "/a.csv", remote + "/a.parquet"} {
		s, _ := mustOpenStream(t, path, storage.Options{})
		before := heapInUse()
		scanners := make([]*storage.Scanner, n)
		for round := range 2 {
			var wg sync.WaitGroup
			for i := range scanners {
				wg.Go(func() {
					if round == 0 {
						scanners[i] = s.Scan(t.Context(), streamtest.Names(s), i, storage.WindowLimit{Rows: 30})
					}
					w, err := scanners[i].Next()
					if err != nil || w.Spans[0] != (storage.Span{Row: i + 30*round, Rows: 30}) {
						t.Errorf("%s: scanner %d: %+v, %v", path, i, w, err)
						return
					}
					w.Close()
				})
			}
			wg.Wait()
		}
		each := (heapInUse() - before) / int64(n)
		t.Logf("%s: a paused scanner holds %d bytes", filepath.Base(path), each)
		if each > 5<<20 {
			t.Errorf("%s: a paused scanner holds more than 5 MiB", path)
		}
		for _, scanner := range scanners {
			scanner.Close()
		}
	}
}

// countOpenFiles returns the number of file descriptors that refer to files under dir. It returns 0 on systems
// without /proc.
func countOpenFiles(dir string) (n int) {
	entries, _ := os.ReadDir("/proc/self/fd")
	for _, entry := range entries {
		if name, _ := os.Readlink("/proc/self/fd/" + entry.Name()); strings.HasPrefix(name, dir) {
			n++
		}
	}
	return n
}

// Closing the scanner, closing the stream or canceling the context must not leak goroutines, file descriptors or
// cache files. synctest detects leaked goroutines.
func TestScanDoesNotLeakResources(t *testing.T) {
	errStopped := errors.New("stopped")
	for _, files := range [][]string{{"a.jsonl", documentLines(0, largeFileRows)}, {"a.parquet", buildParquet[document](t, documentLines(0, 9), 3)}} {
		dir := writeFiles(t, files...)
		for _, end := range []string{"scanner", "stream", "context"} {
			opts, _ := withWarningLog(t, storage.Options{})
			synctest.Test(t, func(t *testing.T) {
				s, err := storage.OpenStream(dir, opts)
				must(t, err)
				ctx, cancel := context.WithCancelCause(context.Background())
				defer cancel(nil)
				scanner := s.Scan(ctx, files[:1], 0, storage.WindowLimit{Rows: 2})
				w, err := scanner.Next()
				must(t, err)
				want := "closed"
				switch end {
				case "scanner":
					scanner.Close()
				case "stream":
					must(t, s.Close())
				case "context":
					cancel(errStopped)
					want = errStopped.Error()
				}
				synctest.Wait()
				if n := countOpenFiles(dir); n > 0 {
					t.Errorf("after the end of the %s, %d files are open", end, n)
				}
				_, err = scanner.Next()
				checkErrorContains(t, err, want)
				must(t, s.Close())
				_, err = s.Scan(ctx, files[:1], 0, storage.WindowLimit{}).Next()
				checkErrorContains(t, err, "closed")
				if rows, err := streamtest.Rows(context.Background(), w.Table); len(rows) != 2 {
					t.Errorf("the window doesn't outlive its stream: %v", err)
				}
				must(t, w.Close())
			})
			if n := dirSize(t, opts.Cache); n > 0 {
				t.Errorf("the cache has %d bytes", n)
			}
		}
	}
}

func TestScannerCloseUnblocksNext(t *testing.T) {
	server := testserver.Dir(t, writeThreeJSONLFiles(t))
	s, h := mustOpenStream(t, server.URL+"/{a,b,c}.jsonl", storage.Options{SkipBad: 9})
	scanner := s.Scan(t.Context(), []string{"b.jsonl"}, 0, storage.WindowLimit{})
	server.SetFault(testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
		go scanner.Close()
		<-r.Context().Done()
	}))
	_, err := scanner.Next()
	checkErrorContains(t, err, "closed")
	if h.warnings != nil {
		t.Errorf("got warnings %q, want none", h.warnings)
	}
}

// generateCorpus returns JSON Lines with random documents of about 1 KB each. The text contains escape sequences, and
// compresses about as well as natural language.
func generateCorpus(documents int) string {
	random := rand.New(rand.NewPCG(1, 2))
	words := make([]string, 20_000)
	for i := range words {
		for range 2 + random.IntN(8) {
			words[i] += string(rune('a' + random.IntN(26)))
		}
	}
	words[20], words[300] = `.\n\n`, `\"é\"`
	zipf := rand.NewZipf(random, 1.1, 2, uint64(len(words)-1))
	var b strings.Builder
	for i := range documents {
		fmt.Fprintf(&b, `{"id": %d, "meta": {"url": "https://example.org/%[1]d", "score": 0.5}, "text": "`, i)
		for end := b.Len() + 500 + random.IntN(1000); b.Len() < end; {
			b.WriteString(words[zipf.Uint64()] + " ")
		}
		b.WriteString("\"}\n")
	}
	return b.String()
}

func BenchmarkScan(b *testing.B) {
	const documents = 40_000
	text := generateCorpus(documents)
	for _, name := range []string{"a.jsonl", "a.jsonl.zst", "a.jsonl.gz"} {
		b.Run(name, func(b *testing.B) {
			s, _ := mustOpenStream(b, writeFiles(b, name, text), storage.Options{Whole: true})
			b.ReportAllocs()
			b.SetBytes(int64(len(text)))
			for b.Loop() {
				scanner := s.Scan(b.Context(), []string{name}, 0, storage.WindowLimit{Bytes: 3 << 20})
				for range iterWindows(b, scanner) {
				}
				scanner.Close()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*documents), "ns/document")
		})
	}
}
