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
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storagetest/streamtest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestBadRowsAreCountedOnceAcrossResumes(t *testing.T) {
	for _, files := range [][]string{
		{"a.jsonl", numberedLines(0, 3, `{"id": #}`) + "{oops\n" + numberedLines(3, 5, `{"id": #}`), "b.jsonl", "{\"id\": 5}\nnull\n"},
		{"a.csv", "id,n\n1,1\n2,2\n3,3\n4\n5,5\n", "b.csv", "id,n\n6,6\n7,7\n8,8,8\n"},
		{"a.txt", "one\n\xff\ntwo\nthree\n", "b.txt", "four\n\xfe\n"},
	} {
		dir := writeFiles(t, files...)
		checkStreamMatchesTable(t, dir, storage.Options{SkipBad: 2}, 2)
		s, h := mustOpenStream(t, dir, storage.Options{SkipBad: 2})
		for _, w := range streamtest.Resume(t, s, storage.WindowLimit{Rows: 2}) {
			if w.Gaps {
				t.Errorf("%s: a bad row is a gap", files[0])
			}
		}
		if len(h.skipped) != 2 {
			t.Errorf("%s: skipped %q, want 2 rows", files[0], h.skipped)
		}
		checkErrorContains(t, openAndScan(t, dir, storage.Options{SkipBad: 1}), files[2], "exceeds the limit of 1", "Options.SkipBad")
		checkErrorContains(t, openAndScan(t, dir, storage.Options{}), files[0], "Options.SkipBad")
	}
}

func TestSkipCountsTowardBadRowLimit(t *testing.T) {
	dir := writeFiles(t, "a.jsonl", "{\"id\": 1}\n{oops\n{\"id\": 2}\n")
	why := errors.New("no tokens")
	s, h := mustOpenStream(t, dir, storage.Options{SkipBad: 2})
	must(t, s.Skip("a.jsonl", 1, why))
	must(t, s.Skip("a.jsonl", 1, why))
	err := s.Skip("a.jsonl", 0, why)
	checkErrorContains(t, err, slashpath.Join(dir, "a.jsonl")+": row 0", "Options.SkipBad")
	if len(h.skipped) != 2 || !errors.Is(err, why) {
		t.Errorf("skipped %q with error %v, want two skipped rows and an error that wraps %v", h.skipped, err, why)
	}
	s, _ = mustOpenStream(t, writeFiles(t, "a.jsonl", `{"id": 1}`), storage.Options{})
	checkErrorContains(t, s.Skip("a.jsonl", 0, why), "no tokens", "Options.SkipBad")
}

func writeThreeJSONLFiles(t *testing.T) string {
	return writeFiles(t, "a.jsonl", numberedLines(0, 2, `{"id": #}`), "b.jsonl", numberedLines(2, 4, `{"id": #}`), "c.jsonl", numberedLines(4, 6, `{"id": #}`))
}

// checkGap scans three two-row files, the second of which is missing. It checks that the second window reports a gap,
// and that the missing file is reported only once in two scans.
func checkGap(t *testing.T, s *storage.Stream, h *warningLog, names []string) {
	t.Helper()
	for range 2 {
		all, err := streamtest.Scan(t.Context(), s, names, storage.Span{}, storage.WindowLimit{Rows: 2})
		if err != nil || len(all) != 2 || all[0].Gaps || !all[1].Gaps || all[1].Spans[0] != (storage.Span{File: 2, Rows: 2}) {
			t.Fatalf("got windows %+v and error %v, want two windows with a gap before the second", all, err)
		}
	}
	if len(h.skipped) != 1 || len(h.warnings) != 1 || !h.contains(names[1]) {
		t.Errorf("skipped %q with the warnings %q", h.skipped, h.warnings)
	}
}

func TestFileDeletedAfterOpenRequiresSkipBad(t *testing.T) {
	for _, remote := range []bool{false, true} {
		dir := writeThreeJSONLFiles(t)
		path := dir
		if remote {
			path = testserver.Dir(t, dir).URL + "/{a,b,c}.jsonl"
		}
		strict, _ := mustOpenStream(t, path, storage.Options{})
		s, h := mustOpenStream(t, path, storage.Options{SkipBad: 1})
		unlisted, unlistedHeard := mustOpenStream(t, path, storage.Options{SkipBad: 1})
		checkGap(t, unlisted, unlistedHeard, []string{"a.jsonl", "gone.jsonl", "c.jsonl"})
		_, err := streamtest.Scan(t.Context(), strict, []string{"gone.jsonl"}, storage.Span{Row: 1}, storage.WindowLimit{})
		checkErrorContains(t, err, "/gone.jsonl", "Options.SkipBad")

		must(t, os.Remove(filepath.Join(dir, "b.jsonl")))
		checkGap(t, s, h, streamtest.Names(s))
		_, err = scanAll(t, strict, 2)
		checkErrorContains(t, err, "b.jsonl", "Options.SkipBad")
	}
}

func TestMissingDirectoryIsNotSkipped(t *testing.T) {
	dir := writeThreeJSONLFiles(t)
	s, h := mustOpenStream(t, dir, storage.Options{SkipBad: 9})
	must(t, os.RemoveAll(dir))
	_, err := scanAll(t, s, 2)
	checkErrorContains(t, err, "a.jsonl")
	if h.warnings != nil {
		t.Errorf("got warnings %q, want none", h.warnings)
	}
}

func TestTruncatedFileRequiresSkipBad(t *testing.T) {
	var members []string
	for _, key := range strings.Fields(numberedLines(0, largeFileRows, "#.txt")) {
		members = append(members, key, longText)
	}
	for ending, c := range map[string]struct {
		content string
		keeps   bool // whether the rows before the truncation are readable
	}{
		".jsonl.gz": {documentLines(0, largeFileRows), true},
		".tar":      {buildTar(members...), true},
		".parquet":  {buildParquet[document](t, documentLines(0, 2), 9), false},
	} {
		dir := writeFiles(t, "a"+ending, c.content, "b"+ending, c.content)
		first := filepath.Join(dir, "a"+ending)
		info, err := os.Stat(first)
		must(t, err)
		must(t, os.Truncate(first, info.Size()*9/10))
		checkErrorContains(t, openAndScan(t, dir, storage.Options{}), "a"+ending, "Options.SkipBad")
		s, h := mustOpenStream(t, dir, storage.Options{SkipBad: 1})
		all := streamtest.Resume(t, s, storage.WindowLimit{Rows: 200})
		if !all[0].Gaps || (all[0].Spans[0].File == 0) != c.keeps || len(h.warnings) != 1 || !h.contains("a"+ending) {
			t.Errorf("%s: the first window has %+v and the gaps %v; skipped %q, warned %q", ending, all[0].Spans, all[0].Gaps, h.skipped, h.warnings)
		}
	}
}

// A server error, or a file that changes after it was listed, must fail the scan even with SkipBad. To a decoder,
// these failures look like corrupt data.
func TestStorageFailuresAreNotSkipped(t *testing.T) {
	for ending, content := range map[string]string{
		".jsonl.zst": documentLines(0, 2),
		".tar":       buildTar("0.txt", "a"),
		".parquet":   buildParquet[document](t, documentLines(0, 2), 9),
	} {
		dir := writeFiles(t, "a"+ending, content, "b"+ending, content)
		server := testserver.Dir(t, dir)
		s, h := mustOpenStream(t, server.URL+"/{a,b}"+ending, storage.Options{SkipBad: 9, Timeout: 10 * time.Millisecond})
		isSecond := func(r *http.Request) bool { return strings.HasPrefix(r.URL.Path, "/b") }
		server.SetFault(testserver.If(isSecond, testserver.Status(http.StatusInternalServerError, "InternalError")))
		_, err := scanAll(t, s, 9)
		checkErrorContains(t, err, "b"+ending, "500")
		server.SetFault(testserver.If(isSecond, testserver.ETag("new")))
		_, err = scanAll(t, s, 9)
		checkErrorContains(t, err, "b"+ending, "changed")

		local, localHeard := mustOpenStream(t, dir, storage.Options{SkipBad: 9})
		must(t, os.Truncate(filepath.Join(dir, "b"+ending), 1))
		_, err = scanAll(t, local, 9)
		checkErrorContains(t, err, "b"+ending, "changed")
		if h.skipped != nil || h.contains("is skipped") || localHeard.warnings != nil {
			t.Errorf("%s: skipped %q; warned %q and %q", ending, h.skipped, h.warnings, localHeard.warnings)
		}
	}
}

func TestInterruptedDownloadIsRetried(t *testing.T) {
	server := testserver.Dir(t, writeThreeJSONLFiles(t))
	s, _ := mustOpenStream(t, server.URL+"/{a,b,c}.jsonl", storage.Options{})
	server.SetFault(testserver.First(1, testserver.Cut(5)))
	all, err := scanAll(t, s, 9)
	if err != nil || len(streamtest.Join(all)) != 6 {
		t.Errorf("got windows %+v and error %v, want 6 rows", all, err)
	}
}

func TestMissingShardIsDetected(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shards")
	w, err := write.Create(dir, write.WriterConfig{RowsPerShard: 2})
	must(t, err)
	must(t, w.Write(batch.Values("id", make([]int64, 6))))
	must(t, w.Close())
	must(t, os.Remove(filepath.Join(dir, "part-00001.arrow")))
	checkErrorContains(t, openAndScan(t, dir, storage.Options{}), "part-00001.arrow", "Options.SkipBad to 1")
	s, h := mustOpenStream(t, dir, storage.Options{SkipBad: 1})
	checkGap(t, s, h, streamtest.Names(s))
}

func TestMissingFileInBracePatternRequiresSkipBad(t *testing.T) {
	dir := writeThreeJSONLFiles(t)
	must(t, os.Remove(filepath.Join(dir, "b.jsonl")))
	for _, root := range []string{dir, testserver.Dir(t, dir).URL} {
		s, h := mustOpenStream(t, root+"/{a,b,c}.jsonl", storage.Options{SkipBad: 1})
		if len(s.Files()) != 2 || len(h.warnings) != 1 {
			t.Errorf("the files are %v; warned %q", s.Files(), h.warnings)
		}
		checkGap(t, s, h, []string{"a.jsonl", "b.jsonl", "c.jsonl"})
		checkErrorContains(t, openAndScan(t, root+"/{a,b,c}.jsonl", storage.Options{}), "b.jsonl")
		checkErrorContains(t, openAndScan(t, root+"/{a,b,d}.jsonl", storage.Options{SkipBad: 1}), "d.jsonl", "exceeds the limit of 1")
		checkErrorContains(t, openAndScan(t, root+"/{b,d}.jsonl", storage.Options{SkipBad: 9}), "b.jsonl")
		checkErrorContains(t, openAndScan(t, root+"/{A/a,c}.jsonl", storage.Options{SkipBad: 9}), "A/a.jsonl")
	}
}

func TestBadFirstRowIsCountedOnce(t *testing.T) {
	s, h := mustOpenStream(t, writeFiles(t, "a.jsonl", "{oops\n"+numberedLines(0, 3, `{"id": #}`)), storage.Options{SkipBad: 5})
	if _, err := scanAll(t, s, 2); err != nil || len(h.skipped) != 1 {
		t.Errorf("skipped %q with error %v, want one skipped row and no error", h.skipped, err)
	}
}

// A file that is deleted after a snapshot stays in the stream's file list, so that all processes still divide the
// files in the same way. Reading skips it if SkipBad is set, and fails otherwise.
func TestFileDeletedAfterSnapshotStaysListed(t *testing.T) {
	for _, pattern := range []string{"", "/", "/*/part.jsonl", "/{a,b,c}/part.jsonl", "web"} {
		for _, lost := range []string{"a", "b", "c"} {
			rows := numberedLines(0, 3, `{"id": #}`)
			dir := writeFiles(t, "a/part.jsonl", rows, "b/part.jsonl", rows, "c/part.jsonl", rows)
			path := dir + pattern
			if pattern == "web" {
				path = testserver.Dir(t, dir).URL + "/{a,b,c}/part.jsonl"
			}
			first, _ := mustOpenStream(t, path, storage.Options{})
			opts := storage.Options{Snapshot: first.Head().Snapshot()}
			must(t, os.RemoveAll(filepath.Join(dir, lost)))
			checkErrorContains(t, openAndScan(t, path, opts), lost+"/part.jsonl")
			opts.SkipBad = 1
			for range 2 {
				s, h := mustOpenStream(t, path, opts)
				if !slices.Equal(s.Files(), first.Files()) {
					t.Fatalf("%s without %s: the files are %v, and were %v", path, lost, s.Files(), first.Files())
				}
				ids := columnStrings(t, s, false, "id", 2)
				if len(ids) != 6 || len(h.warnings) != 1 || !h.contains(lost+"/part.jsonl") {
					t.Errorf("%s without %s: got %q, and the warnings %q", path, lost, ids, h.warnings)
				}
				opts.Snapshot = s.Head().Snapshot()
			}
		}
	}
}
