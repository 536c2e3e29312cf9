package scan_test

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/internal/scan/streamtest"
)

func TestBadRowsCountOnce(t *testing.T) {
	for _, files := range [][]string{
		{"a.jsonl", lines(0, 3, `{"id": #}`) + "{oops\n" + lines(3, 5, `{"id": #}`), "b.jsonl", "{\"id\": 5}\nnull\n"},
		{"a.csv", "id,n\n1,1\n2,2\n3,3\n4\n5,5\n", "b.csv", "id,n\n6,6\n7,7\n8,8,8\n"},
		{"a.txt", "one\n\xff\ntwo\nthree\n", "b.txt", "four\n\xfe\n"},
	} {
		dir := write(t, files...)
		compare(t, dir, shards.Options{SkipBad: 2}, 2)
		s, h := open(t, dir, shards.Options{SkipBad: 2})
		for _, w := range streamtest.Resume(t, s, shards.WindowLimit{Rows: 2}) {
			if w.Gaps {
				t.Errorf("%s: a bad row is a gap", files[0])
			}
		}
		if len(h.skipped) != 2 {
			t.Errorf("%s: skipped %q, want 2 rows", files[0], h.skipped)
		}
		checkError(t, failure(t, dir, shards.Options{SkipBad: 1}), files[2], "exceeds the limit of 1", "Options.SkipBad")
		checkError(t, failure(t, dir, shards.Options{}), files[0], "Options.SkipBad")
	}
}

func TestSkip(t *testing.T) {
	dir := write(t, "a.jsonl", "{\"id\": 1}\n{oops\n{\"id\": 2}\n")
	why := errors.New("no tokens")
	s, h := open(t, dir, shards.Options{SkipBad: 2})
	must(t, s.Skip("a.jsonl", 1, why))
	must(t, s.Skip("a.jsonl", 1, why))
	err := s.Skip("a.jsonl", 0, why)
	checkError(t, err, filepath.Join(dir, "a.jsonl")+": row 0", "Options.SkipBad")
	if len(h.skipped) != 2 || !errors.Is(err, why) {
		t.Errorf("skipped %q with error %v, want two skipped rows and an error that wraps %v", h.skipped, err, why)
	}
	s, _ = open(t, write(t, "a.jsonl", `{"id": 1}`), shards.Options{})
	checkError(t, s.Skip("a.jsonl", 0, why), "no tokens", "Options.SkipBad")
}

func threeFiles(t *testing.T) string {
	return write(t, "a.jsonl", lines(0, 2, `{"id": #}`), "b.jsonl", lines(2, 4, `{"id": #}`), "c.jsonl", lines(4, 6, `{"id": #}`))
}

// checkGap scans three two-row files, the second of which is missing. It checks that the second window reports a gap,
// and that the missing file is reported only once in two scans.
func checkGap(t *testing.T, s *shards.Stream, h *heard, names []string) {
	t.Helper()
	for range 2 {
		all, err := streamtest.Scan(t.Context(), s, names, shards.Span{}, shards.WindowLimit{Rows: 2})
		if err != nil || len(all) != 2 || all[0].Gaps || !all[1].Gaps || all[1].Spans[0] != (shards.Span{File: 2, Rows: 2}) {
			t.Fatalf("got windows %+v and error %v, want two windows with a gap before the second", all, err)
		}
	}
	if len(h.skipped) != 1 || len(h.warnings) != 1 || !h.has(names[1]) {
		t.Errorf("skipped %q with the warnings %q", h.skipped, h.warnings)
	}
}

func TestLostFile(t *testing.T) {
	for _, remote := range []bool{false, true} {
		dir := threeFiles(t)
		path := dir
		if remote {
			path = testserver.Dir(t, dir).URL + "/{a,b,c}.jsonl"
		}
		strict, _ := open(t, path, shards.Options{})
		s, h := open(t, path, shards.Options{SkipBad: 1})
		unlisted, unlistedHeard := open(t, path, shards.Options{SkipBad: 1})
		checkGap(t, unlisted, unlistedHeard, []string{"a.jsonl", "gone.jsonl", "c.jsonl"})
		_, err := streamtest.Scan(t.Context(), strict, []string{"gone.jsonl"}, shards.Span{Row: 1}, shards.WindowLimit{})
		checkError(t, err, "/gone.jsonl", "Options.SkipBad")

		must(t, os.Remove(filepath.Join(dir, "b.jsonl")))
		checkGap(t, s, h, streamtest.Names(s))
		_, err = scanAll(t, strict, 2)
		checkError(t, err, "b.jsonl", "Options.SkipBad")
	}
}

func TestMissingFolderIsNoLoss(t *testing.T) {
	dir := threeFiles(t)
	s, h := open(t, dir, shards.Options{SkipBad: 9})
	must(t, os.RemoveAll(dir))
	_, err := scanAll(t, s, 2)
	checkError(t, err, "a.jsonl")
	if h.warnings != nil {
		t.Errorf("got warnings %q, want none", h.warnings)
	}
}

func TestDamagedFile(t *testing.T) {
	var members []string
	for _, key := range strings.Fields(lines(0, pastHead, "#.txt")) {
		members = append(members, key, long)
	}
	for ending, c := range map[string]struct {
		content string
		keeps   bool // whether the rows before the truncation are readable
	}{
		".jsonl.gz": {documents(0, pastHead), true},
		".tar":      {tarOf(members...), true},
		".parquet":  {parquetOf[document](t, documents(0, 2), 9), false},
	} {
		dir := write(t, "a"+ending, c.content, "b"+ending, c.content)
		first := filepath.Join(dir, "a"+ending)
		info, err := os.Stat(first)
		must(t, err)
		must(t, os.Truncate(first, info.Size()*9/10))
		checkError(t, failure(t, dir, shards.Options{}), "a"+ending, "Options.SkipBad")
		s, h := open(t, dir, shards.Options{SkipBad: 1})
		all := streamtest.Resume(t, s, shards.WindowLimit{Rows: 200})
		if !all[0].Gaps || (all[0].Spans[0].File == 0) != c.keeps || len(h.warnings) != 1 || !h.has("a"+ending) {
			t.Errorf("%s: the first window has %+v and the gaps %v; skipped %q, warned %q", ending, all[0].Spans, all[0].Gaps, h.skipped, h.warnings)
		}
	}
}

// A server error, or a file that changes after it was listed, must fail the scan even with SkipBad. To a decoder,
// these failures look like corrupt data.
func TestStoreFailuresAreNotSkipped(t *testing.T) {
	for ending, content := range map[string]string{
		".jsonl.zst": documents(0, 2),
		".tar":       tarOf("0.txt", "a"),
		".parquet":   parquetOf[document](t, documents(0, 2), 9),
	} {
		dir := write(t, "a"+ending, content, "b"+ending, content)
		server := testserver.Dir(t, dir)
		s, h := open(t, server.URL+"/{a,b}"+ending, shards.Options{SkipBad: 9, Timeout: 10 * time.Millisecond})
		isSecond := func(r *http.Request) bool { return strings.HasPrefix(r.URL.Path, "/b") }
		server.SetFault(testserver.If(isSecond, testserver.Status(http.StatusInternalServerError, "InternalError")))
		_, err := scanAll(t, s, 9)
		checkError(t, err, "b"+ending, "500")
		server.SetFault(testserver.If(isSecond, testserver.ETag("new")))
		_, err = scanAll(t, s, 9)
		checkError(t, err, "b"+ending, "changed")

		local, localHeard := open(t, dir, shards.Options{SkipBad: 9})
		must(t, os.Truncate(filepath.Join(dir, "b"+ending), 1))
		_, err = scanAll(t, local, 9)
		checkError(t, err, "b"+ending, "changed")
		if h.skipped != nil || h.has("is skipped") || localHeard.warnings != nil {
			t.Errorf("%s: skipped %q; warned %q and %q", ending, h.skipped, h.warnings, localHeard.warnings)
		}
	}
}

func TestOutageIsRetried(t *testing.T) {
	server := testserver.Dir(t, threeFiles(t))
	s, _ := open(t, server.URL+"/{a,b,c}.jsonl", shards.Options{})
	server.SetFault(testserver.First(1, testserver.Cut(5)))
	all, err := scanAll(t, s, 9)
	if err != nil || len(streamtest.Join(all)) != 6 {
		t.Errorf("got windows %+v and error %v, want 6 rows", all, err)
	}
}

func TestLostShard(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shards")
	w, err := shards.Create(dir, shards.WriterConfig{RowsPerShard: 2})
	must(t, err)
	must(t, w.Write(batch.Values("id", make([]int64, 6))))
	must(t, w.Close())
	must(t, os.Remove(filepath.Join(dir, "part-00001.arrow")))
	checkError(t, failure(t, dir, shards.Options{}), "part-00001.arrow", "Options.SkipBad to 1")
	s, h := open(t, dir, shards.Options{SkipBad: 1})
	checkGap(t, s, h, streamtest.Names(s))
}

func TestLostBeforeListing(t *testing.T) {
	dir := threeFiles(t)
	must(t, os.Remove(filepath.Join(dir, "b.jsonl")))
	for _, root := range []string{dir, testserver.Dir(t, dir).URL} {
		s, h := open(t, root+"/{a,b,c}.jsonl", shards.Options{SkipBad: 1})
		if len(s.Files()) != 2 || len(h.warnings) != 1 {
			t.Errorf("the files are %v; warned %q", s.Files(), h.warnings)
		}
		checkGap(t, s, h, []string{"a.jsonl", "b.jsonl", "c.jsonl"})
		checkError(t, failure(t, root+"/{a,b,c}.jsonl", shards.Options{}), "b.jsonl")
		checkError(t, failure(t, root+"/{a,b,d}.jsonl", shards.Options{SkipBad: 1}), "d.jsonl", "exceeds the limit of 1")
		checkError(t, failure(t, root+"/{b,d}.jsonl", shards.Options{SkipBad: 9}), "b.jsonl")
		checkError(t, failure(t, root+"/{A/a,c}.jsonl", shards.Options{SkipBad: 9}), "A/a.jsonl")
	}
}

func TestBadFirstRowCountsOnce(t *testing.T) {
	s, h := open(t, write(t, "a.jsonl", "{oops\n"+lines(0, 3, `{"id": #}`)), shards.Options{SkipBad: 5})
	if _, err := scanAll(t, s, 2); err != nil || len(h.skipped) != 1 {
		t.Errorf("skipped %q with error %v, want one skipped row and no error", h.skipped, err)
	}
}

// A file that is deleted after a snapshot stays in the stream's file list, so that all processes still divide the
// files in the same way. Reading skips it if SkipBad is set, and fails otherwise.
func TestLostAfterSnapshot(t *testing.T) {
	for _, pattern := range []string{"", "/", "/*/part.jsonl", "/{a,b,c}/part.jsonl", "web"} {
		for _, lost := range []string{"a", "b", "c"} {
			rows := lines(0, 3, `{"id": #}`)
			dir := write(t, "a/part.jsonl", rows, "b/part.jsonl", rows, "c/part.jsonl", rows)
			path := dir + pattern
			if pattern == "web" {
				path = testserver.Dir(t, dir).URL + "/{a,b,c}/part.jsonl"
			}
			first, _ := open(t, path, shards.Options{})
			opts := shards.Options{Snapshot: first.Head().Snapshot()}
			must(t, os.RemoveAll(filepath.Join(dir, lost)))
			checkError(t, failure(t, path, opts), lost+"/part.jsonl")
			opts.SkipBad = 1
			for range 2 {
				s, h := open(t, path, opts)
				if !slices.Equal(s.Files(), first.Files()) {
					t.Fatalf("%s without %s: the files are %v, and were %v", path, lost, s.Files(), first.Files())
				}
				ids := valuesOf(t, s, false, "id", 2)
				if len(ids) != 6 || len(h.warnings) != 1 || !h.has(lost+"/part.jsonl") {
					t.Errorf("%s without %s: got %q, and the warnings %q", path, lost, ids, h.warnings)
				}
				opts.Snapshot = s.Head().Snapshot()
			}
		}
	}
}
