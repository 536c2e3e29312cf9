//go:build !nocloud

package source_test

import (
	"net/http"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
)

func TestFolderMarkersHideNoFiles(t *testing.T) {
	s := sourcetest.NewStore(t)
	for key, content := range map[string]string{
		"d": "", "d/": "placeholder", "d/a_$folder$": "", "d/a/": "placeholder", "d/a/0.csv": "x",
		"d/b": "", "d/b-1.csv": "x", "d/b-2.csv": "x", "d/b/c": "", "d/b/c/0.csv": "x",
		"d/empty.csv": "", "d/t.parquet": "", "d/t.parquet/0.parquet": "x",
		"e/file": "x", "e/file/0.csv": "x",
		"f/t.csv": "", "f/t.csv/0.csv": "x", "f/t.json": "", "f/t.json/0.json.gz": "x",
	} {
		s.Put(key, []byte(content))
	}
	const all = "d/a/0.csv d/b-1.csv d/b-2.csv d/b/c/0.csv d/empty.csv d/t.parquet/0.parquet"
	for path, want := range map[string]string{
		"d": all, "d/": all, "d/*": all, "*d": all,
		"d/{a,b}":     "d/a/0.csv d/b/c/0.csv",
		"d/?/*":       "d/a/0.csv d/b/c/0.csv",
		"d/*.parquet": "d/t.parquet/0.parquet",
		"d/t.parquet": "d/t.parquet/0.parquet",
		"d/empty.csv": "d/empty.csv",
		"e/file":      "e/file",
		"f/":          "f/t.csv f/t.csv/0.csv f/t.json/0.json.gz", // saved states of streams list t.csv
		"e/":          "e/file e/file/0.csv",
	} {
		ctx, warnings := sourcetest.CaptureWarnings(t)
		files, err := source.List(ctx, "s3://bkt/"+path)
		if got := sourcetest.RelativeNames("s3://bkt/", files); got != want || err != nil || warnings.Len() > 0 {
			t.Errorf("%s: got %q, error %v and warnings %q, want %q", path, got, err, warnings, want)
		}
	}
	if !sourcetest.List(t, "s3://bkt/d/b").IsBehindMarker() || sourcetest.List(t, "s3://bkt/d/a").IsBehindMarker() {
		t.Error("only the file in d/b must be behind a marker")
	}
	files, err := source.Objects(t.Context(), "s3://bkt/d/")
	if got := sourcetest.RelativeNames("s3://bkt/", source.DeleteFolderMarkers(files)); got != all || err != nil {
		t.Errorf("the objects without markers are %q, want %q: %v", got, all, err)
	}

	// An empty file remains readable without permission to list.
	s.SetFault(sourcetest.RejectUnless(403, "AccessDenied", func(r *http.Request) bool { return !r.URL.Query().Has("list-type") }))
	sourcetest.List(t, "s3://bkt/d/empty.csv")
}
