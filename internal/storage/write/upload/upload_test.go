package upload_test

import (
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestUploadToVersityGW(t *testing.T)   { testUploadToEmulator(t, testserver.StartVersityGW(t)) }
func TestUploadToGCSEmulator(t *testing.T) { testUploadToEmulator(t, testserver.StartGCS(t)) }

func testUploadToEmulator(t *testing.T, bucket string) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	url := bucket + "/a b%20#+&é/out"
	w := partWriter{Config: upload.Config{Parts: 2}, base: 100, shards: 2, local: writeLocalTables(t, 100)}
	for _, part := range []int{1, 1, 0, 1} {
		w.Part = part
		_, err := w.run(t.Context(), url)
		check(t, err)
	}
	wantRows(t, url, 100, 101, 110, 111)
	if err := writeTable(url, 1); !errors.Is(err, fs.ErrExist) {
		t.Errorf("writing a second table: got %v, want fs.ErrExist", err)
	}
}

func TestCreateValidatesDestination(t *testing.T) {
	s := newTestBucket(t)
	bucket := "s3://" + s.Name
	for _, c := range []struct{ object, url, want string }{
		{"", bucket, ""},
		{"", bucket + "/", ""},
		{"out2/a", s.url + "/", ""},
		{"out", s.url, ""},
		{"out/", s.url, ""},
		{"out/empty/", s.url, ""},
		{"a", bucket, "/a: destination already exists"},
		{"out", s.url + "/", "an object rather than a prefix: destination already exists"},
		{"out/.hidden", s.url, "out/.hidden: destination already exists"},
		{"out/.lengths", s.url, "out/.lengths: destination already exists"},
		{"out/.upload/mine", s.url, "out/.upload/mine: destination already exists"},
		{"out/index.json", s.url, "out/index.json: destination already exists"},
		{"out/part-00000-000000-aaaaaaaaaaaaaaaa.arrow", s.url, "arrow: destination already exists"},
		{"", bucket + "x/out", "no such bucket"},
		{"", bucket + "//out", "must not contain //"},
		{"", bucket + "/a/../out", "must not contain //"},
		{"", bucket + "/out[1]", "pattern"},
		{"", bucket + "/out?", "pattern"},
		{"", bucket + "/o?t/train", "pattern"},
		{"", "gcs://b/out", "use gs://bucket/prefix/"},
		{"", "s3a://b/out", "use s3://bucket/prefix/"},
		{"", s.url + "?X-Amz-Signature=secret", "can contain a password or a query"},
		{"", "s3://", "bucket"},
		{"", "s3:/" + s.Name, "missing a slash"},
		{"", "hf://datasets/a/b", "s3://, gs:// or az://"},
	} {
		s.deleteAllObjects()
		if c.object != "" {
			s.Put(c.object, nil)
			if c.object == "out/" || strings.Contains(c.want, "an object rather") { // only a key that ends in a slash is a marker with content
				s.Put(c.object, []byte("placeholder"))
			}
		}
		before := s.Keys()
		w, err := write.Create(c.url, write.WriterConfig{})
		if c.want == "" {
			check(t, err)
			check(t, errors.Join(w.Write(newRaggedColumn(7)), w.Close(), w.Close(), w.Abort()))
			wantRows(t, c.url, 7)
			continue
		}
		wantError(t, err, c.want)
		if errors.Is(err, fs.ErrExist) != (c.object != "") || strings.Contains(err.Error(), "secret") || !slices.Equal(s.Keys(), before) {
			t.Errorf("%s: error %v, objects %q", c.url, err, s.Keys())
		}
	}
}

func TestUploadEmptyTable(t *testing.T) {
	s := newTestBucket(t)
	check(t, writeTable(s.url))
	wantRows(t, s.download(t))
}

func TestUploadToReadOnlyOrFullBucketFails(t *testing.T) {
	s := newTestBucket(t)
	s.SetReadOnly(true)
	if _, err := upload.Check(t.Context(), s.url, upload.Config{}); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("Check on a read-only bucket = %v, want fs.ErrPermission", err)
	}
	s.SetReadOnly(false)
	s.SetCapacity(2000)
	wantError(t, writeTable(s.url, 1, 2, 3, 4, 5, 6), "cannot write "+s.url)
	if keys := s.Keys(); len(keys) > 0 {
		t.Errorf("unexpected bucket contents after cleanup: %q", keys)
	}
	s.SetCapacity(0)
	check(t, writeTable(s.url, 1, 2))
}

// During an upload, the local disk holds only the shard being uploaded and the shard being written.
func TestLocalDiskUsageIsBounded(t *testing.T) {
	s := newTestBucket(t)
	s.server.SetFault(testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, ".arrow") {
			return
		}
		files, _ := filepath.Glob(filepath.Join(s.temp, "*", "*", "*", "*.arrow"))
		if len(files) < 1 || len(files) > 3 { // the shard being written may be listed twice, before and after it is moved
			t.Errorf("local shard files = %q, want 1 to 3 files", files)
		}
	}))
	check(t, writeTable(s.url, 1, 2, 3, 4, 5, 6, 7, 8))
	if left, _ := os.ReadDir(s.temp); len(left) > 0 {
		t.Errorf("temporary files were not removed: %v", left)
	}
}

func TestObjectsAddedDuringUploadArePreserved(t *testing.T) {
	s := newTestBucket(t)
	for name, fails := range map[string]bool{
		"notes.txt": false, "part-00000.arrow": false, "part-00000-000000-aaaaaaaaaaaaaaaa.arrow": false,
		".upload/mine": false, "index.json": true, ".lengths": true,
	} {
		for _, abort := range []bool{false, true} {
			s.deleteAllObjects()
			w, err := write.Create(s.url, write.WriterConfig{RowsPerShard: 1})
			check(t, err)
			check(t, w.Write(newRaggedColumn(1, 2)))
			s.Put("out/"+name, []byte("mine"))
			switch {
			case abort:
				check(t, w.Abort())
			case fails:
				wantError(t, w.Close(), name+": destination already exists")
			default:
				check(t, w.Close())
				wantRows(t, s.url, 1, 2)
			}
			objects := s.objects()
			if objects["out/"+name] != "mine" || (abort || fails) && len(objects) > 1 {
				t.Errorf("%s, abort %t: the objects are %q", name, abort, s.Keys())
			}
		}
	}
}

func TestUploadResumesOnlyWithSameSettings(t *testing.T) {
	s := newTestBucket(t)
	w := partWriter{Config: upload.Config{Parts: 2, Plan: json.RawMessage(`{"a": "<"}`), Resume: true}, base: 100, shards: 3, local: writeLocalTables(t, 100)}
	begin := func(change func(*upload.Config)) (*upload.Attempt, error) {
		cfg := w.Config
		change(&cfg)
		return upload.Begin(t.Context(), s.url, cfg)
	}
	same := func(*upload.Config) {}
	_, err := begin(func(c *upload.Config) { c.Announced = true })
	wantError(t, err, "no upload in progress")
	for _, end := range []func(*upload.Attempt) error{
		(*upload.Attempt).Close,
		func(a *upload.Attempt) error { return errors.Join(w.addShard(a, 0), a.Abort()) },
	} {
		a, err := begin(same)
		check(t, err)
		check(t, end(a))
		if keys := s.Keys(); len(keys) > 0 {
			t.Fatalf("unexpected bucket contents after cleanup: %q", keys)
		}
	}

	check(t, upload.Announce(t.Context(), s.url, w.Config))
	w.Announced = true
	a, err := begin(same)
	check(t, err)
	check(t, errors.Join(w.addShard(a, 0), w.addShard(a, 1), a.Close()))
	before := s.objects()
	_, err = begin(func(c *upload.Config) { c.Plan = nil })
	wantError(t, err, "with different settings")
	_, err = begin(func(c *upload.Config) { c.Parts = 3 })
	wantError(t, err, "the number of parts was 2")
	wantError(t, writeTable(s.url, 1), "the number of parts was 2")
	if !maps.Equal(s.objects(), before) {
		t.Errorf("refused attempts have changed the objects to %q", s.Keys())
	}
	watcher := upload.Watcher{URL: s.url}
	_, parts, err := watcher.Status(t.Context())
	if err != nil || len(parts) != 2 || parts[0].Rows != 2 || string(parts[0].Note) != "101" || parts[0].Done || parts[1].Done {
		t.Errorf("Status = %+v, %v; want 2 unfinished parts, the first with 2 rows and note 101", parts, err)
	}

	s.server.Reset()
	complete, err := w.run(t.Context(), s.url)
	uploads := slices.DeleteFunc(s.server.Requests(".arrow"), func(r testserver.Request) bool { return r.Method != http.MethodPut })
	if complete || err != nil || len(uploads) != 1 {
		t.Errorf("resumed run = %t, %v with shard uploads %v; want false, nil with one upload", complete, err, uploads)
	}
	a, err = begin(func(c *upload.Config) { c.Part = 1 })
	check(t, err)
	defer a.Close()
	check(t, a.Done(nil))
	parts, err = a.Parts()
	check(t, err)
	check(t, a.Rewrite(&parts[0].Shards[1], func(from, to string) error {
		wantRows(t, from, 101)
		return writeTable(to, 501)
	}))
	check(t, errors.Join(a.Join(parts, nil), a.Clean(), upload.Discard(t.Context(), nil, s.url)))
	wantRows(t, s.url, 100, 501, 102)
	if keys := s.Keys(); len(keys) != 5 {
		t.Errorf("unexpected bucket contents after cleanup: %q", keys)
	}
}

// Discard deletes only the upload's objects. An attempt that is still running then fails with ErrOvertaken, and none
// of its shards appear in the next upload.
func TestDiscardInvalidatesRunningAttempt(t *testing.T) {
	s := newTestBucket(t)
	w := partWriter{base: 100, shards: 3, local: writeLocalTables(t, 100, 200)}
	stale, err := upload.Begin(t.Context(), s.url, w.Config)
	check(t, err)
	defer stale.Close()
	check(t, w.addShard(stale, 0))
	_, err = stale.Parts() // waits for the background upload
	check(t, err)
	s.Put("out/mine", nil)
	s.Put("out/.upload/classes-"+strings.Repeat("0", 64), []byte("{}"))
	check(t, upload.Discard(t.Context(), nil, s.url))
	if keys := s.Keys(); !slices.Equal(keys, []string{"out/mine"}) {
		t.Errorf("unexpected bucket contents after cleanup: %q", keys)
	}
	s.deleteAllObjects()
	if err := errors.Join(w.addShard(stale, 1), stale.Done(nil), stale.Close()); !errors.Is(err, upload.ErrOvertaken) {
		t.Errorf("stale attempt: got %v, want ErrOvertaken", err)
	}
	w.base = 200
	_, err = w.run(t.Context(), s.url)
	check(t, err)
	wantRows(t, s.url, 200, 201, 202)
}

func TestOpenExplainsMistypedURL(t *testing.T) {
	s := newTestBucket(t)
	check(t, writeTable(s.url, 1))
	start := s.url[:len(s.url)-1]
	_, err := storage.Open(start, storage.Options{})
	wantError(t, err, start+": no files found: file does not exist; check the spelling of the path, or append *")
	if !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%v isn't fs.ErrNotExist", err)
	}
	wantRows(t, start+"*", 1)
	if _, err := storage.Open("s3://typo/out", storage.Options{}); err == nil || strings.Contains(err.Error(), "append *") {
		t.Errorf("missing bucket: got %v, want an error that doesn't suggest a wildcard", err)
	}
	for _, cleaned := range []string{filepath.Clean(s.url), filepath.Join(t.TempDir(), s.url), "https:/me:secret@a.test/x.csv?sig=secret"} {
		_, err = storage.Open(cleaned, storage.Options{})
		wantError(t, err, "the URL is missing a slash")
		if !errors.Is(err, fs.ErrNotExist) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want fs.ErrNotExist without the credentials", cleaned, err)
		}
	}
	s.Delete(s.Keys()[slices.IndexFunc(s.Keys(), func(key string) bool { return strings.HasSuffix(key, ".arrow") })])
	if _, err := storage.Open(s.url+"/index.json", storage.Options{}); err == nil || strings.Contains(err.Error(), "append *") {
		t.Errorf("missing shard: got %v, want an error that doesn't suggest a wildcard", err)
	}
}

// A pattern makes Open list the bucket a second time, after it has read index.json.
func TestSecondListingWaitsOutAnOutage(t *testing.T) {
	s := newTestBucket(t)
	w := partWriter{Config: upload.Config{Parts: 1}, base: 100, shards: 2, local: writeLocalTables(t, 100)}
	_, err := w.run(t.Context(), s.url)
	check(t, err)
	const failures = 4 // as many attempts as a bucket gets that has never responded
	var hasReadManifest atomic.Bool
	var listings atomic.Int64
	isDown := func(r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, "index.json") {
			hasReadManifest.Store(true)
		}
		return hasReadManifest.Load() && r.URL.Query().Has("list-type") && listings.Add(1) <= failures
	}
	flaky := s.proxyURL(t, testserver.If(isDown, testserver.Status(http.StatusBadGateway, "Down")))
	table, err := storage.Open(flaky+"/*.arrow", storage.Options{Warn: func(string) {}})
	check(t, err)
	check(t, table.Close())
	if listings.Load() <= failures {
		t.Errorf("Open made %d attempts to list the bucket again, want more than %d", listings.Load(), failures)
	}
}

func TestSecondListingIsSilentAboutSettledKeys(t *testing.T) {
	s := newTestBucket(t)
	w := partWriter{Config: upload.Config{Parts: 1}, base: 100, shards: 2, local: writeLocalTables(t, 100)}
	_, err := w.run(t.Context(), s.url)
	check(t, err)
	s.Put("out//x.arrow", []byte("x"))
	_, err = storage.Open(s.url+"/*.arrow", storage.Options{})
	wantError(t, err, "is skipped")
	table, err := storage.Open(s.url+"/*.arrow", storage.Options{Split: "*", Warn: func(warning string) { t.Error(warning) }})
	check(t, err)
	check(t, table.Close())
}

func TestReadersRejectUnfinishedUpload(t *testing.T) {
	s := newTestBucket(t)
	w := partWriter{Config: upload.Config{Parts: 2}, base: 100, shards: 2, local: writeLocalTables(t, 100)}
	check(t, upload.Announce(t.Context(), s.url, w.Config))
	_, err := storage.Open(s.url, storage.Options{})
	wantError(t, err, "unfinished upload")
	_, err = w.run(t.Context(), s.url)
	check(t, err)

	bucket, copied := "s3://"+s.Name, s.download(t)
	paths := []string{s.url, bucket, s.url + "/*.arrow", bucket + "/**/*.arrow", s.url + "/*", copied, filepath.Dir(copied), copied + "/*.arrow"}
	for _, path := range paths {
		_, err := storage.Open(path, storage.Options{Split: "*", SkipBad: 10})
		wantError(t, err, "unfinished upload")
		_, err = storage.OpenStream(path, storage.Options{})
		wantError(t, err, "unfinished upload")
		_, err = verify.Dataset(path, storage.Options{}, nil, nil)
		wantError(t, err, "unfinished upload")
		_, err = storage.WriteIndex(path, filepath.Join(t.TempDir(), "x.index"), storage.IndexOptions{})
		wantError(t, err, "unfinished upload")
	}

	// The upload finishes after a reader has listed the bucket, but before it requests index.json.
	w.Part = 1
	var once sync.Once
	racing := s.proxyURL(t, testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "index.json") {
			once.Do(func() { w.run(t.Context(), s.url) })
		}
	}))
	_, err = storage.Open(racing+"/*.arrow", storage.Options{})
	wantError(t, err, "still being written")

	// When the server is down, a listing that was cached before the upload finished is still rejected, but one that
	// was cached afterwards can be read.
	wantRows(t, s.url+"/part*.arrow", 100, 101, 110, 111)
	s.server.SetFault(testserver.Status(http.StatusServiceUnavailable, "Down"))
	wantRows(t, s.url+"/part*.arrow", 100, 101, 110, 111)
	for _, path := range []string{s.url, s.url + "/*.arrow"} {
		if rows, err := readValues(path, storage.Options{Timeout: time.Millisecond}); err == nil {
			t.Errorf("offline, %s has the rows %v", path, rows)
		}
	}
}

func TestReadersIgnoreOrphanedShards(t *testing.T) {
	s := newTestBucket(t)
	check(t, writeTable(s.url, 1, 2))
	shard, _ := s.Get(s.Keys()[2])
	s.Put("out/part-00000-000000-aaaaaaaaaaaaaaaa.arrow", shard)
	copied := s.download(t)
	for _, path := range []string{s.url, s.url + "/*.arrow", s.url + "/*", s.url + "/index.json", copied, copied + "/*.arrow"} {
		wantRows(t, path, 1, 2)
		v, err := verify.Dataset(path, storage.Options{Warn: func(string) {}}, nil, func(p verify.Problem) { t.Error(p) })
		if err != nil || v.Rows != 2 {
			t.Errorf("%s: verified %+v, error %v", path, v, err)
		}
	}
	wantRows(t, copied+"/part-00000-000000-aaaaaaaaaaaaaaaa.arrow", 1)
}

func TestTableNameWithWildcardIsRejected(t *testing.T) {
	s := newTestBucket(t)
	_, err := upload.Check(t.Context(), s.url, upload.Config{Tables: []string{"val?"}})
	wantError(t, err, "pattern")
}

func TestBeginFailsIfPlanFileCannotBeCreatedOrFound(t *testing.T) {
	s := newTestBucket(t)
	storesPlan := func(r *http.Request) bool {
		return r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "plan.json")
	}
	s.server.SetFault(testserver.If(storesPlan, testserver.Status(http.StatusPreconditionFailed, "PreconditionFailed")))
	_, err := upload.Begin(t.Context(), s.url, upload.Config{})
	wantError(t, err, "plan.json already exists, but the object cannot be found")
}

// outage fails the first four requests, which exceeds the retry limit for a bucket that has never responded.
var outage = testserver.First(4, testserver.Status(http.StatusInternalServerError, "InternalError"))

func TestRequestsAreRetriedDuringOutage(t *testing.T) {
	s := newTestBucket(t)
	check(t, upload.Announce(t.Context(), s.url, upload.Config{}))
	session := func(url string) *upload.Session {
		session := upload.NewSession(nil)
		session.AssumeReachable(url)
		return session
	}
	afterOneAnswer := func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		if i == 0 {
			return w
		}
		return outage(i-1, w, r)
	}
	var group sync.WaitGroup // run the calls concurrently, so that their retry delays overlap
	run := func(name string, fault testserver.Fault, call func(url string) error) {
		url := s.proxyURL(t, fault)
		group.Go(func() {
			if err := call(url); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	run("Status", afterOneAnswer, func(url string) error {
		w := upload.Watcher{URL: url + "2"} // this prefix is empty, so each call makes one request
		_, _, first := w.Status(t.Context())
		_, _, second := w.Status(t.Context())
		return errors.Join(first, second)
	})
	run("ReadFile", outage, func(url string) error {
		_, err := upload.ReadFile(t.Context(), session(url), url, ".upload/plan.json")
		return err
	})
	run("Discard", outage, func(url string) error { return upload.Discard(t.Context(), session(url), url+"2") })
	run("a task", outage, func(url string) error {
		a, err := upload.Begin(t.Context(), url, upload.Config{Announced: true})
		if err != nil {
			return err
		}
		return a.Close()
	})
	group.Wait()
}

// Two upload attempts write shards of equal size that differ only in their checksums. The second attempt must fail
// with ErrOvertaken.
func TestConflictingShardOfSameSizeIsDetected(t *testing.T) {
	s := newTestBucket(t)
	local := writeLocalTables(t, 0)
	first, err := upload.Begin(t.Context(), s.url, upload.Config{})
	check(t, err)
	defer first.Close()
	second, err := upload.Begin(t.Context(), s.url, upload.Config{})
	check(t, err)
	defer second.Close()
	check(t, errors.Join(partWriter{base: 1, local: local}.addShard(first, 0), first.Done(nil)))
	if err := errors.Join(partWriter{base: 2, local: local}.addShard(second, 0), second.Done(nil)); !errors.Is(err, upload.ErrOvertaken) {
		t.Errorf("second attempt: got %v, want ErrOvertaken", err)
	}
}

// Between one attempt's calls to Done and Join, a second attempt rewrites the part and finishes the upload. Join must
// leave the output unchanged, and return ErrOvertaken unless both attempts wrote the same shards.
func TestJoinAfterAnotherAttemptFinished(t *testing.T) {
	s := newTestBucket(t)
	local := writeLocalTables(t, 0)
	for _, other := range []partWriter{{shards: 2}, {shards: 2, base: 10}, {shards: 1}, {shards: 3}} {
		s.deleteAllObjects()
		w := partWriter{local: local}
		a, err := upload.Begin(t.Context(), s.url, w.Config)
		check(t, err)
		check(t, errors.Join(w.addShard(a, 0), w.addShard(a, 1), a.Done(nil)))
		parts, err := a.Parts()
		check(t, err)
		other.local = local
		_, err = other.run(t.Context(), s.url)
		check(t, err)
		before := s.objects()
		joined := a.Join(parts, nil)
		_, finished := a.Finished()
		same := other.shards == 2 && other.base == 0
		for _, err := range []error{joined, finished} {
			if same && err != nil || !same && !errors.Is(err, upload.ErrOvertaken) {
				t.Errorf("%d shards with base %d: got %v, want nil for identical shards and ErrOvertaken otherwise", other.shards, other.base, err)
			}
		}
		check(t, a.Close())
		if !maps.Equal(s.objects(), before) {
			t.Errorf("the output has changed to %q", s.Keys())
		}
	}
}

// After a newer upload attempt replaces a part's first shard, the older attempt must fail to add a second shard.
// Otherwise the table would mix rows from both attempts.
func TestAddToRestartedPartFails(t *testing.T) {
	s := newTestBucket(t)
	local := writeLocalTables(t, 0, 100)
	older := partWriter{local: local}
	newer := partWriter{base: 100, shards: 2, local: local}
	// addAndWait adds a shard, waits for the background upload, and returns its error.
	addAndWait := func(w partWriter, a *upload.Attempt, shard int) error {
		check(t, w.addShard(a, shard))
		_, err := a.Parts()
		return err
	}
	var attempts []*upload.Attempt
	for _, w := range []partWriter{older, newer} {
		a, err := upload.Begin(t.Context(), s.url, w.Config)
		check(t, err)
		defer a.Close()
		check(t, addAndWait(w, a, 0))
		attempts = append(attempts, a)
	}
	if err := addAndWait(older, attempts[0], 1); !errors.Is(err, upload.ErrOvertaken) {
		t.Errorf("the older attempt got the error %v, want ErrOvertaken", err)
	}
	newer.Resume = true
	_, err := newer.run(t.Context(), s.url)
	check(t, err)
	wantRows(t, s.url, 100, 101)
}
