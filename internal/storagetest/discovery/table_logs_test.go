package discovery_test

import (
	"fmt"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

const testUUID = "01234567-0123-0123-0123-0123456789ab"

// sparkPart returns a name that Spark would give to a data file.
func sparkPart(task int, ext string) string {
	return fmt.Sprintf("part-%05d-%s-c000%s", task, testUUID, ext)
}

// databricksPart returns a name that a Databricks job would give to a data file.
func databricksPart(task, job int, ext string) string {
	return fmt.Sprintf("part-%05d-tid-%d-%s-7-1-c000%s", task, job, testUUID, ext)
}

func deltaLog(actions ...string) map[string]string {
	return map[string]string{"t/_delta_log/0.json": strings.Join(actions, "\n")}
}

func deltaAdd(name string) string { return fmt.Sprintf(`{"add": {"path": %q}}`, name) }

func sinkBatch(names ...string) string {
	text := "v1"
	for _, name := range names {
		text += fmt.Sprintf("\n{\"path\":\"file:///elsewhere/%s\",\"action\":\"add\"}", name)
	}
	return text
}

func TestLogIsFoundForAnyKindOfPath(t *testing.T) {
	stale, live := sparkPart(0, ".parquet"), sparkPart(1, ".parquet")
	const warning = `^/t/.*part-00000.*is read because it was named`
	var cases []storagetest.DiscoveryCase
	for _, dir := range []string{"", "k=1/j=2/", "aB/"} {
		files, log := "t/"+dir+stale+" t/"+dir+live, deltaLog(deltaAdd(dir+live))
		cases = append(cases,
			storagetest.DiscoveryCase{Files: files, Texts: log, Path: "t/" + dir + "{" + stale + "," + live + "}", Rows: "0 1", Message: warning},
			storagetest.DiscoveryCase{Files: files, Texts: log, Path: "t/" + dir + "part-*", Rows: "1"},
			storagetest.DiscoveryCase{Files: files, Texts: log, Path: "t", Rows: "1"},
			storagetest.DiscoveryCase{Files: files, Texts: log, Path: "t/" + dir, Rows: "1"},
			storagetest.DiscoveryCase{Files: files, Texts: log, Path: "t/" + dir + "part-00000*", Message: "has no current rows"},
			storagetest.DiscoveryCase{Files: files, Texts: log, Path: "t/" + dir + stale, Rows: "0", Message: warning},
			storagetest.DiscoveryCase{Files: files, Texts: log, Path: "t/" + dir + live, Rows: "1"},
			storagetest.DiscoveryCase{Files: files, Texts: log, Path: "t/" + dir + "part-*", Split: "*", Rows: "0 1"},
		)
	}
	hudi := map[string]string{"t/.hoodie/100.commit": "{}", "t/.hoodie/200.commit": "{}"}
	const twoVersions = "t/2026/eu/a_0-1-1_100.parquet t/2026/eu/a_0-2-2_200.parquet"
	iceberg := map[string]string{"t/metadata/v1.metadata.json": `{"current-snapshot-id": 7, "snapshots": [{"snapshot-id": 7, "summary": {"total-data-files": "1"}}]}`}
	checkDiscoveryCases(t, append(cases, []storagetest.DiscoveryCase{
		{Files: twoVersions, Texts: hudi, Path: "t/2026/eu", Message: "Hudi.*several versions"},
		{Files: twoVersions, Texts: hudi, Path: "t/2026/**/*.parquet", Message: "Hudi.*several versions.*list them in braces$"},
		{Files: twoVersions, Texts: hudi, Path: "t/2026/eu/a_0-2-2_200.parquet", Rows: "1"},
		{Files: "t/eu/a_0-1-1_050.parquet", Texts: hudi, Path: "t/eu", Rows: "0"}, // the commit has been archived
		{Files: "t/data/a_0-1-1_300.parquet", Texts: hudi, Path: "t/data", Message: "Hudi.*no commit"},
		{Files: "t/eu/a_0-1-1_100.parquet", Texts: hudi, Path: "t/eu", Rows: "0"},
		{Files: "t/data/01/" + stale + " t/data/10/" + live, Texts: iceberg, Path: "t/data/01", Message: "Iceberg"},
		{ // the second table is the damaged one
			Files: "s/" + live + " t/" + stale, Path: "{s/" + live + ",t/" + stale + "}", Rows: "0 1", Message: warning,
			Texts: map[string]string{"s/_delta_log/0.json": deltaAdd(live), "t/_delta_log/0.json": "{}"},
		},
	}...))
}

func TestLogIsFoundAboveTheWorkingDirectory(t *testing.T) {
	live := "k=1/" + sparkPart(1, ".parquet")
	root := storagetest.DiscoveryCase{Files: "t/k=1/" + sparkPart(0, ".parquet") + " t/" + live, Texts: deltaLog(deltaAdd(live))}.CreateDatasets(t)[0]
	t.Chdir(root + "/t/k=1")
	for _, name := range []string{".", "*.parquet", path.Base(live)} {
		if rows, err := storagetest.ReadFirstColumn(t, name, storage.Options{Cache: t.TempDir()}); rows != "1" || err != nil {
			t.Errorf("%s gives the rows %q and the error %v, want row 1", name, rows, err)
		}
	}
	if err := os.Rename(path.Base(live), "../elsewhere"); err != nil {
		t.Fatal(err)
	}
	if rows, err := storagetest.ReadFirstColumn(t, ".", storage.Options{Cache: t.TempDir()}); err == nil {
		t.Errorf("without the live file, the rows are %q, want an error", rows)
	}
}

func TestDeltaLogFiltersBeforeSplitsAreInferred(t *testing.T) {
	const files = "t/split=train/a.parquet t/split=test/b.parquet t/split=train/c.parquet"
	train, both := deltaLog(deltaAdd("split=train/a.parquet")), deltaLog(deltaAdd("split=train/a.parquet"), deltaAdd("split=test/b.parquet"))
	lacksTest := deltaLog(deltaAdd("split=train/a.parquet"), deltaAdd("split=test/b.parquet"), deltaAdd("split=test/gone.parquet"))
	converted := deltaLog(deltaAdd("a.parquet"), deltaAdd("b.parquet"))
	converted["t/_spark_metadata/0"] = sinkBatch("a.parquet")
	fromHive := deltaLog(deltaAdd("000001_0"))
	fromHive["t/000000_0"], fromHive["t/000001_0"] = storagetest.EncodeParquet(t, struct{ N int64 }{6}), storagetest.EncodeParquet(t, struct{ N int64 }{7})
	nested := deltaLog(deltaAdd("a.parquet"))
	nested["t/inner/_delta_log/0.json"] = deltaAdd("b.parquet")
	checkDiscoveryCases(t, []storagetest.DiscoveryCase{
		{Files: files, Texts: train, Path: "t", Rows: "0"},
		{Files: files, Texts: both, Path: "t", Split: "train", Rows: "0"},
		{Files: files, Texts: lacksTest, Path: "t", Split: "train", Rows: "0"},
		{Files: files, Texts: lacksTest, Path: "t/split=train/*.parquet", Rows: "0"},
		{Files: files, Texts: lacksTest, Path: "t", Split: "test", Message: "missing.*gone.parquet.*list them in braces$"},
		{Files: files, Texts: lacksTest, Path: "t/split=test/*.parquet", Message: "missing.*gone.parquet"},
		{Files: files, Texts: lacksTest, Path: "t/split=test/b*", Rows: "1"},
		{Files: files, Texts: lacksTest, Path: "t/split=test/b.parquet", Rows: "1"},
		{Files: "t/a.parquet t/_change_data/b.parquet", Texts: deltaLog(deltaAdd("a.parquet")), Path: "t", Rows: "0"},
		{Texts: fromHive, Path: "t", Rows: "7"},
		{Files: "t/a.parquet t/b.parquet", Texts: converted, Path: "t", Rows: "0 1"},
		{Files: "t/a.parquet t/inner/b.parquet t/inner/c.parquet", Texts: nested, Path: "t", Rows: "0 1"},
	})
}

// A log that is incomplete must not make live files look outdated.
func TestIncompleteLogsAreRefused(t *testing.T) {
	type file struct {
		Path string `parquet:"path"`
	}
	type action struct {
		Add     *file `parquet:"add"`
		Sidecar *file `parquet:"sidecar"`
	}
	const files, first, second = "a.parquet b.parquet c.parquet", "_delta_log/9.checkpoint.1.2.parquet", "_delta_log/9.checkpoint.2.2.parquet"
	a, b := storagetest.EncodeParquet(t, action{Add: &file{"a.parquet"}}), storagetest.EncodeParquet(t, action{Add: &file{"b.parquet"}})
	sidecar := storagetest.EncodeParquet(t, action{Sidecar: &file{"x.parquet"}})
	checkDiscoveryCases(t, []storagetest.DiscoveryCase{
		{Files: files, Texts: map[string]string{first: a, second: b}, Rows: "0 1"},
		{Files: files, Texts: map[string]string{first: a}, Message: "missing version 0"},
		{Files: files, Texts: map[string]string{"_delta_log/9.checkpoint.parquet": sidecar}, Message: "V2 checkpoint"},
		{Files: files, Texts: map[string]string{"_delta_log/0.json": deltaAdd("a.parquet"), "_delta_log/1.json": ""}, Message: "1.json is empty"},
		{Files: files, Texts: map[string]string{"_delta_log/0.json": deltaAdd("s3://other/a.parquet")}, Path: "*.parquet", Message: "shallow clone"},
		{Files: files, Texts: map[string]string{"_spark_metadata/1": sinkBatch("a.parquet")}, Message: "missing batch 0"},
		{Files: files, Texts: map[string]string{"_spark_metadata/0": sinkBatch("a.parquet"), "_spark_metadata/1": ""}, Message: "version"},
	})
}

func TestSnapshotIgnoresLaterCommits(t *testing.T) {
	for _, name := range []string{"t", "t/k=1", "t/k=1/*.parquet"} {
		c := storagetest.DiscoveryCase{Files: "t/k=1/a.parquet t/k=1/b.parquet t/k=1/c.parquet", Texts: deltaLog(deltaAdd("k=1/b.parquet"))}
		root := c.CreateDatasets(t)[0]
		opts := storage.Options{Cache: t.TempDir(), Warn: func(message string) { t.Error(message) }}
		earlier := opts
		earlier.Snapshot = storagetest.MustOpen(t, root+"/"+name, opts).Snapshot()
		commit := `{"remove": {"path": "k=1/b.parquet"}}` + deltaAdd("k=1/c.parquet")
		if err := os.WriteFile(root+"/t/_delta_log/1.json", []byte(commit), 0o666); err != nil {
			t.Fatal(err)
		}
		for want, opts := range map[string]storage.Options{"1": earlier, "2": opts} {
			if rows, err := storagetest.ReadFirstColumn(t, root+"/"+name, opts); rows != want || err != nil {
				t.Errorf("%s gives the rows %q and the error %v, want row %s", name, rows, err, want)
			}
		}
	}
}

func TestDeltaRefusalsNameTheirCause(t *testing.T) {
	data, vector := sparkPart(0, ".parquet"), "t/deletion_vector_"+testUUID+".bin"
	withVector := deltaLog(fmt.Sprintf(`{"add": {"path": %q, "deletionVector": {}}}`, data))
	expired := map[string]string{"t/_delta_log/20.json": deltaAdd(data), "t/_delta_log/20.checkpoint." + testUUID + ".json": "{}"}
	files := "t/" + data + " " + vector
	checkDiscoveryCases(t, []storagetest.DiscoveryCase{
		{Files: files, Texts: withVector, Path: "t", Message: "has a deletion vector"},
		{Files: files, Texts: withVector, Path: "{t/" + data + "," + vector + "}", Rows: "0"},
		{Files: files, Texts: withVector, Path: "t/*.parquet", Message: "has a deletion vector.*list them in braces$"},
		{Files: files, Texts: deltaLog(deltaAdd(data)), Path: "t", Rows: "0"},
		{Files: "t/" + data, Texts: expired, Path: "t", Message: "V2 checkpoint"},
	})
}

func TestPaimonTableIsRefused(t *testing.T) {
	log := map[string]string{"snapshot/snapshot-1": "{}", "snapshot/LATEST": "1", "schema/schema-0": "{}", "manifest/manifest-list-1": "Obj"}
	const data = "k=1/bucket-0/data-" + testUUID + "-0.parquet"
	checkDiscoveryCases(t, []storagetest.DiscoveryCase{
		{Files: data, Texts: log, Message: "Paimon"},
		{Files: data, Texts: log, Path: "k=1", Message: "Paimon"},
		{Files: data, Texts: log, Path: "**/*.parquet", Message: "Paimon"},
		{Files: data, Texts: log, Path: data, Rows: "0"},
		{Files: data, Texts: log, Split: "*", Rows: "0"},
		{Files: "a.csv snapshot/b.csv", Rows: "0 1"},
	})
}

// staleOutputs returns directories in which file 0 is outdated, and the files 1 and 2 count.
func staleOutputs(dir, ext string) map[string]storagetest.DiscoveryCase {
	a, b, c := dir+sparkPart(0, ext), dir+sparkPart(1, ext), dir+sparkPart(2, ext)
	old, retried := databricksPart(0, 41, ext), databricksPart(0, 92, ext)
	kept := []any{databricksPart(1, 92, ext), databricksPart(2, 92, ext)}
	databricks := func(stale string, markers map[string]string) storagetest.DiscoveryCase {
		texts := map[string]string{dir + "_started_92": "", dir + "_committed_92": fmt.Sprintf(`{"added":[%q,%q],"removed":[]}`, kept...)}
		for name, text := range markers {
			texts[dir+name] = text
		}
		return storagetest.DiscoveryCase{Files: fmt.Sprint(dir, stale, " ", dir, kept[0], " ", dir, kept[1]), Texts: texts}
	}
	return map[string]storagetest.DiscoveryCase{
		"restarted sink": {Files: a + " " + b + " " + c, Texts: map[string]string{"_spark_metadata/0": sinkBatch(b), "_spark_metadata/1": sinkBatch(c)}},
		"compacted sink": {Files: a + " " + b + " " + c, Texts: map[string]string{
			"_spark_metadata/8": sinkBatch(a), "_spark_metadata/9.compact": sinkBatch(b), "_spark_metadata/10": sinkBatch(c),
		}},
		"failed job":    databricks(old, map[string]string{"_started_41": ""}),
		"repeated task": databricks(retried, nil),
		"overwrite": databricks(old, map[string]string{
			"_committed_41": fmt.Sprintf(`{"added":[%q]}`, old), "_committed_vacuum7": fmt.Sprintf(`{"removed":[%q]}`, old),
		}),
	}
}

func TestStaleSparkFilesAreSkipped(t *testing.T) {
	for dir, ext := range map[string]string{"": ".parquet", "k=1/": ".csv"} {
		for name, c := range staleOutputs(dir, ext) {
			t.Run(name+ext, func(t *testing.T) {
				named := c
				named.Path, named.Rows, named.Message = "{"+strings.ReplaceAll(c.Files, " ", ",")+"}", "0 1 2", "because it was named"
				cases := []storagetest.DiscoveryCase{named}
				c.Rows = "1 2"
				for _, c.Path = range []string{"", dir + "*" + ext} {
					cases = append(cases, c)
				}
				checkDiscoveryCases(t, cases)
			})
		}
	}
}

func TestSparkOutputWithoutStaleFiles(t *testing.T) {
	a, b := sparkPart(0, ".csv"), sparkPart(1, ".csv")
	checkDiscoveryCases(t, []storagetest.DiscoveryCase{
		{Files: a + " " + b, Rows: "0 1"},
		{Files: databricksPart(0, 41, ".csv") + " " + databricksPart(0, 92, ".csv"), Rows: "0 1"}, // the markers have expired
		{Files: a, Texts: map[string]string{"_spark_metadata/0": sinkBatch(a, b)}, Message: "files that are missing"},
		{
			Files: databricksPart(0, 7, ".csv") + " " + databricksPart(1, 7, ".csv"), Message: "files that are missing.*part-00002",
			Texts: map[string]string{"_committed_7": fmt.Sprintf(`{"added":[%q,%q]}`, databricksPart(0, 7, ".csv"), databricksPart(2, 7, ".csv"))},
		},
		{Files: a, Texts: map[string]string{"_spark_metadata/0": sinkBatch(a, b)}, Path: a, Rows: "0"},
	})
}

func TestStreamAndIndexSkipStaleFiles(t *testing.T) {
	root := staleOutputs("", ".parquet")["failed job"].CreateDatasets(t)[0]
	opts := storage.Options{Cache: t.TempDir(), Warn: func(message string) { t.Error(message) }}
	index := filepath.Join(t.TempDir(), "data.index")
	if _, err := storage.WriteIndex(root, index, storage.IndexOptions{Options: opts}); err != nil {
		t.Fatal(err)
	}
	if rows, err := storagetest.ReadFirstColumn(t, index, opts); rows != "1 2" || err != nil {
		t.Errorf("the index gives the rows %q and the error %v, want 1 2", rows, err)
	}
	stream, err := storage.OpenStream(root, opts)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if files := stream.Files(); len(files) != 2 {
		t.Errorf("the stream has the files %v, want 2 files", files)
	}
}

func TestLookingForLogsCostsNoRequestPerFile(t *testing.T) {
	long.Test(t)
	for layout, nameOf := range map[string]func(i int) string{
		"one directory":     func(i int) string { return sparkPart(i, ".parquet") },
		"partitions":        func(i int) string { return fmt.Sprintf("k=%03d/%s", i, sparkPart(0, ".parquet")) },
		"plain directories": func(i int) string { return fmt.Sprintf("d%03d/%s", i, sparkPart(0, ".parquet")) },
		"Databricks, plain": func(i int) string { return fmt.Sprintf("d%03d/%s", i, databricksPart(0, 7, ".parquet")) },
		"Databricks":        func(i int) string { return fmt.Sprintf("k=%03d/%s", i, databricksPart(0, 7, ".parquet")) },
	} {
		const files = 100
		bucket, content := &testserver.Bucket{PageSize: 1000}, storagetest.EncodeParquet(t, struct{ N int64 }{1})
		server := testserver.StartS3(t, bucket)
		var names []string
		for i := range files {
			names = append(names, nameOf(i))
			bucket.Put("t/"+nameOf(i), []byte(content))
			bucket.Put("t/"+path.Join(path.Dir(nameOf(i)), "_committed_7"), []byte("{}"))
		}
		requests := func(split string) int {
			before := len(server.Requests(""))
			if _, err := storage.List("s3://"+bucket.Name+"/t/{"+strings.Join(names, ",")+"}", storage.Options{Split: split, Cache: t.TempDir()}); err != nil {
				t.Fatal(err)
			}
			return len(server.Requests("")) - before
		}
		extra := requests("") - requests("*")
		if extra <= 0 || extra > 32 {
			t.Errorf("%s: the checks take %d requests for %d files", layout, extra, files)
		}
	}
}

func TestLogIsFoundAfterManyDirectoriesWithoutOne(t *testing.T) {
	const numPlain = 300
	stale, live, content := sparkPart(0, ".parquet"), sparkPart(1, ".parquet"), storagetest.EncodeParquet(t, struct{ N int64 }{1})
	for log, text := range map[string]string{"_delta_log/0.json": deltaAdd(live), "_spark_metadata/0": sinkBatch(live)} {
		files := map[string]string{}
		for i := range numPlain {
			files[fmt.Sprintf("d%03d/%s", i, live)] = content
		}
		table := fmt.Sprintf("d%03d/", numPlain)
		files[table+stale], files[table+live], files[table+log] = content, content, text
		server, bucket := serveBucket(t, files)
		for _, root := range []string{storagetest.WriteFiles(t, t.TempDir(), files), bucket} {
			for _, pattern := range []string{"*/*.parquet", fmt.Sprintf("d{000..%03d}/part-*", numPlain)} {
				before := len(server.Requests(""))
				listed, err := storage.List(root+"/"+pattern, storage.Options{Cache: t.TempDir()})
				if listed.Files != numPlain+1 || err != nil {
					t.Errorf("%s/%s with %s: got %d files and the error %v, want %d files", root, pattern, log, listed.Files, err, numPlain+1)
				}
				if n := len(server.Requests("")) - before; pattern[0] == '*' && n > numPlain+16 {
					t.Errorf("%s with %s takes %d requests, want about one for each of %d directories", pattern, log, n, numPlain)
				}
			}
		}
	}
}

func TestLogsAreRememberedDuringAnOutage(t *testing.T) {
	const numPlain = 40
	stale, live, content := sparkPart(0, ".parquet"), sparkPart(1, ".parquet"), storagetest.EncodeParquet(t, struct{ N int64 }{1})
	files := map[string]string{"t/" + stale: content, "t/" + live: content, "t/_spark_metadata/0": sinkBatch(live)}
	for i := range numPlain {
		files[fmt.Sprintf("d%03d/%s", i, live)] = content
	}
	server, bucket := serveBucket(t, files)
	opts := storage.Options{Cache: t.TempDir(), Timeout: time.Millisecond, Warn: func(string) {}}
	for _, fault := range []testserver.Fault{nil, testserver.Status(http.StatusServiceUnavailable, "SlowDown")} {
		server.SetFault(fault)
		before := len(server.Requests(""))
		if listed, err := storage.List(bucket+"/*/*.parquet", opts); listed.Files != numPlain+1 || err != nil {
			t.Errorf("outage %t: got %d files and the error %v, want %d files", fault != nil, listed.Files, err, numPlain+1)
		}
		if n := len(server.Requests("")) - before; fault != nil && n >= numPlain {
			t.Errorf("the unavailable server got %d requests for %d directories", n, numPlain)
		}
	}
}
