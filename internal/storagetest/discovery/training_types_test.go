package discovery_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// trainingFilesWithException returns 20 training files that contain usual, except for one that a preview omits.
func trainingFilesWithException(ext, usual, exception string) map[string]string {
	files := map[string]string{}
	for i := range 20 {
		files[fmt.Sprintf("train/%02d%s", i, ext)] = usual
	}
	files["train/04"+ext] = exception
	return files
}

func TestHeldOutSplitFollowsLateTrainingRows(t *testing.T) {
	type inMillis struct {
		At int64 `parquet:"at,timestamp(millisecond)"`
	}
	type inMicros struct {
		At int64 `parquet:"at,timestamp(microsecond)"`
	}
	const numbers, text = "n,item\n1,178\n", "n,item\n1,155X\n"
	longFile := numbers + strings.Repeat("1,178\n", 400_000) + "1,155X\n"
	millis := storagetest.EncodeParquet(t, inMillis{2})
	for _, c := range []struct {
		name           string
		train          map[string]string
		ext, own, want string
	}{
		{"late row", map[string]string{"train/0.csv": longFile}, ".csv", numbers, `"178"`},
		{"other file", trainingFilesWithException(".csv", numbers, text), ".csv", numbers, `"178"`},
		{"text in both splits", trainingFilesWithException(".csv", numbers, text), ".csv", text, `"155X"`},
		{"mostly empty", trainingFilesWithException(".csv", "n,item\n1,\n", text), ".csv", numbers, `"178"`},
		{"always empty", trainingFilesWithException(".csv", "n,item\n1,\n", "n,item\n2,\n"), ".csv", numbers, "[178]"},
		{"only numbers", trainingFilesWithException(".csv", numbers, "n,item\n1,0.5\n"), ".csv", numbers, "[178]"},
		{"mostly null", trainingFilesWithException(".jsonl", `{"n":1,"id":null}`, `{"n":1,"id":"a"}`), ".jsonl", `{"n":1,"id":3}`, `"3"`},
		{"time unit", trainingFilesWithException(".parquet", millis, storagetest.EncodeParquet(t, inMicros{1})), ".parquet", millis, "[2000]"},
	} {
		c.train["test/0"+c.ext] = c.own
		dir := storagetest.WriteFiles(t, t.TempDir(), c.train)
		for _, how := range []string{"table", "index"} {
			if got, err := firstValueAs(t, how, dir, storage.Options{Split: "test"}); got != c.want || err != nil {
				t.Errorf("%s, as %s: got %s and the error %v, want %s", c.name, how, got, err, c.want)
			}
		}
	}
}

// A training stream skips or rejects text in a column of numbers, so the test stream must keep its numbers too.
func TestHeldOutStreamFollowsFirstTrainingRows(t *testing.T) {
	files := trainingFilesWithException(".csv", "n,item\n1,178\n", "n,item\n1,155X\n")
	files["test/0.csv"] = "n,item\n1,178\n"
	if got, err := firstValueAs(t, "stream", storagetest.WriteFiles(t, t.TempDir(), files), storage.Options{Split: "test"}); got != "[178]" || err != nil {
		t.Errorf("got %s and the error %v, want [178]", got, err)
	}
}

// A large training split is not read for a test split, so its cache entry must not change the values either.
func TestHeldOutTypesDoNotDependOnTheCache(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	files := trainingFilesWithException(".csv", "n,item\n1,178\n", "n,item\n1,155X\n")
	files["test/0.csv"] = "n,item\n1,178\n"
	dir, cache := storagetest.WriteFiles(t, t.TempDir(), files), t.TempDir()
	before := storagetest.MustOpen(t, dir, storage.Options{Cache: cache, Split: "test"}).Columns()[1].Kind
	storagetest.MustOpen(t, dir, storage.Options{Cache: cache, Split: "train", Warn: func(string) {}})
	if after := storagetest.MustOpen(t, dir, storage.Options{Cache: cache, Split: "test"}).Columns()[1].Kind; after != before {
		t.Errorf("the column has the kind %q once the training split is cached, but %q before", after, before)
	}
}

func TestForbiddenTrainingSplitIsNotRemembered(t *testing.T) {
	server, bucket := serveBucket(t, map[string]string{"train/0.csv": "n,item\n1,155X\n", "test/0.csv": "n,item\n1,178\n"})
	opts := storage.Options{Cache: t.TempDir(), Split: "test", Warn: func(string) {}}
	isTraining := func(r *http.Request) bool { return strings.Contains(r.URL.Path, "/train/") }
	server.SetFault(testserver.If(isTraining, testserver.Status(http.StatusForbidden, "AccessDenied")))
	storagetest.MustOpen(t, bucket, opts)
	server.SetFault(nil)
	if kind := storagetest.MustOpen(t, bucket, opts).Columns()[1].Kind; kind != "string" {
		t.Errorf("the column has the kind %q, want string", kind)
	}
}

func TestUnavailableTrainingFileIsAnError(t *testing.T) {
	files := trainingFilesWithException(".csv", "n,item\n1,178\n", "n,item\n1,155X\n")
	files["test/0.csv"] = "n,item\n1,178\n"
	server, bucket := serveBucket(t, files)
	isException := func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/train/04.csv") }
	server.SetFault(testserver.If(isException, testserver.Status(http.StatusServiceUnavailable, "SlowDown")))
	checkOpen(t, bucket+"/test", "cannot compare the columns")
}

func TestUnavailableTrainingDirectoryIsAnError(t *testing.T) {
	server, bucket := serveBucket(t, map[string]string{"train/0.csv": "item\n155X\n", "test/0.csv": "item\n178\n"})
	isTraining := func(r *http.Request) bool { return strings.Contains(r.URL.String(), "train") }
	server.SetFault(testserver.If(isTraining, testserver.Status(http.StatusServiceUnavailable, "SlowDown")))
	checkOpen(t, bucket+"/test", "cannot compare the columns")
}

func TestCachedTestSplitWithoutTrainingSplitOpensDuringAnOutage(t *testing.T) {
	server, bucket := serveBucket(t, map[string]string{"test/0.csv": "item\n178\n"})
	opts := storage.Options{Cache: t.TempDir(), Timeout: time.Millisecond, Warn: func(string) {}}
	for _, fault := range []testserver.Fault{nil, testserver.Status(http.StatusServiceUnavailable, "SlowDown")} {
		server.SetFault(fault)
		if n := storagetest.MustOpen(t, bucket+"/test", opts).Len(); n != 1 {
			t.Errorf("outage %t: got %d rows, want 1", fault != nil, n)
		}
	}
}

func TestHeldOutSplitKeepsItsTypesDuringAnOutage(t *testing.T) {
	const numbers, text = "n,item\n1,178\n", "n,item\n1,155X\n"
	for _, files := range []map[string]string{{"train/0.csv": text}, trainingFilesWithException(".csv", numbers, text)} {
		files["test/0.csv"] = numbers
		server, bucket := serveBucket(t, files)
		opts := storage.Options{Cache: t.TempDir(), Split: "test", Timeout: time.Millisecond, Warn: func(string) {}}
		for _, fault := range []testserver.Fault{nil, testserver.Status(http.StatusServiceUnavailable, "SlowDown")} {
			server.SetFault(fault)
			if kind := storagetest.MustOpen(t, bucket, opts).Columns()[1].Kind; kind != "string" {
				t.Errorf("%d files, outage %t: the column has the kind %q, want string", len(files), fault != nil, kind)
			}
		}
	}
}

// Earlier releases read other values from such a split, so their saved states must not resume unnoticed.
func TestFollowingTheTrainingSplitIsACorrection(t *testing.T) {
	matrix := map[string][]string{"x": nil}
	for want, c := range map[correction.Correction]struct {
		train, test string
		opts        storage.Options
	}{
		correction.TrainingTypes:       {"n,item\n1,178\n2,155X\n", "n,item\n1,178\n", storage.Options{}},
		correction.TrainingMatrixOrder: {"a,b\n1,2\n", "b,a\n2,1\n", storage.Options{Matrices: matrix}},
	} {
		c.opts.Split = "test"
		table := storagetest.MustOpen(t, writeSplitFiles(t, "train.csv", c.train, "test.csv", c.test), storagetest.QuietOptions(t, c.opts))
		if got := table.Traits().Corrections; len(got) != 1 || got[0] != want {
			t.Errorf("the corrections are %q, want %q", got, want)
		}
	}
}

// An unfinished write must not resume after the training split has changed the order of a matrix's columns.
func TestTrainingMatrixOrderChangesTheVersion(t *testing.T) {
	dir := writeSplitFiles(t, "train.csv", "a,b\n1,2\n", "test.csv", "b,a\n2,1\n")
	opts := storagetest.QuietOptions(t, storage.Options{Split: "test", Matrices: map[string][]string{"x": nil}})
	reordered := storagetest.MustOpen(t, dir, opts).Version()
	storagetest.WriteFiles(t, dir, map[string]string{"train.csv": "b,a\n20,10\n"})
	if stored := storagetest.MustOpen(t, dir, opts).Version(); stored == reordered {
		t.Errorf("both column orders have the version %q", stored)
	}
}
