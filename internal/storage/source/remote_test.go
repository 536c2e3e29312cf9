package source_test

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestReadRecoversFromTransientFaults(t *testing.T) {
	for name, c := range map[string]struct {
		fault  testserver.Fault
		atMost time.Duration
	}{
		"none":     {nil, 0},
		"error":    {testserver.First(3, testserver.Status(500, "InternalError")), 2 * time.Second},
		"busy":     {testserver.First(5, testserver.Status(503, "SlowDown")), 10 * time.Second},
		"too many": {testserver.First(2, testserver.Status(429, "")), time.Second},
		"cut":      {testserver.First(5, testserver.Cut(700)), 10 * time.Second},
		"cut soon": {testserver.First(2, testserver.Cut(0)), time.Second},
		"hanging":  {testserver.First(1, testserver.Hang()), remote.Deadline + time.Second},
		"stalling": {testserver.First(2, testserver.Stall(300)), 2*remote.Deadline + time.Second},
	} {
		for _, size := range []int{1000, sourcetest.LargeSize} {
			for _, root := range []string{"s3://bkt/", "http://store.test/bkt/"} {
				if size == sourcetest.LargeSize && (root[0] == 'h' || testing.Short()) {
					continue // HTTP shares this code with S3, and large files are slow under the race detector
				}
				t.Run(name, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						bucket, want := sourcetest.SharedBucket(size)
						s, _ := sourcetest.Serve(t, bucket)
						f := sourcetest.List(t, root+"x")
						s.SetFault(c.fault)
						start := time.Now()
						sourcetest.CheckReads(t, f, want)
						if took := time.Since(start); took > c.atMost {
							t.Errorf("%s of %d bytes: %v, more than %v: %v", root, size, took, c.atMost, s.Requests(""))
						}
					})
				})
			}
		}
	}
}

// If a server fault persists, the read must fail within a bounded time, with an error that names the file and the
// cause.
func TestReadFailsOnPersistentFaults(t *testing.T) {
	for name, c := range map[string]struct {
		fault  testserver.Fault
		is     error
		says   string
		atMost time.Duration
	}{
		"error":   {testserver.Status(500, "InternalError"), nil, "500 Internal Server Error", remote.DefaultTimeout + remote.MaxWait},
		"denied":  {testserver.Status(403, "AccessDenied"), fs.ErrPermission, "", time.Second},
		"gone":    {testserver.Status(404, "NoSuchKey"), fs.ErrNotExist, "", 0},
		"cut":     {testserver.Cut(0), remote.ErrInterrupted, "interrupted after", remote.DefaultTimeout + remote.MaxWait},
		"damaged": {testserver.Damage(50), nil, "corrupted in transit", 2 * time.Minute},
		"hanging": {testserver.Hang(), nil, "request timed out", remote.DefaultTimeout + time.Minute},
		"too long": {func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
			w.Header().Set("Content-Range", "bytes 5-9/2000")
			w.WriteHeader(http.StatusPartialContent)
			return nil
		}, nil, "the server sent Content-Range", 2 * time.Minute},
	} {
		for _, size := range []int{1000, sourcetest.LargeSize} {
			for _, root := range []string{"s3://bkt/", "http://store.test/bkt/"} {
				if size == sourcetest.LargeSize && (root[0] == 'h' || testing.Short()) {
					continue // HTTP shares this code with S3, and large files are slow under the race detector
				}
				t.Run(name, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						bucket, _ := sourcetest.SharedBucket(size)
						s, _ := sourcetest.Serve(t, bucket)
						f := sourcetest.List(t, root+"x")
						s.SetFault(c.fault)
						start := time.Now()
						r, err := source.OpenSequential(t.Context(), f)
						if err == nil {
							_, err = io.Copy(io.Discard, r)
							r.Close()
						}
						if err == nil {
							t.Fatalf("%s: no error for %d bytes: %v", root, size, s.Requests(""))
						}
						if c.is != nil && !errors.Is(err, c.is) || !strings.Contains(err.Error(), c.says) || !strings.HasPrefix(err.Error(), f.Name) {
							t.Errorf("%d bytes: got error %v, want one that names the file, contains %q and wraps %v", size, err, c.says, c.is)
						}
						if took := time.Since(start); took > c.atMost {
							t.Errorf("%s: the read failed after %v, want at most %v", root, took, c.atMost)
						}
					})
				})
			}
		}
	}
}

func TestCorruptDownloadIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, want := sourcetest.NewStore(t), sourcetest.Content("x", 1000)
		s.Put("x", want)
		f := sourcetest.List(t, "s3://bkt/x")
		s.SetFault(testserver.First(2, testserver.Damage(50)))
		sourcetest.CheckReads(t, f, want)
	})
}

// A request that takes much longer than earlier requests is sent a second time. The read fails if the server keeps
// hanging.
func TestSlowRequestIsHedged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, want := sourcetest.NewStore(t), sourcetest.Content("x", 12*source.SmallRead)
		s.Put("x", want)
		f := sourcetest.List(t, "s3://bkt/x")
		r, err := source.Open(t.Context(), f)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		b := make([]byte, source.SmallRead)
		for i := range int64(10) {
			if _, err := r.ReadAt(b, i); err != nil {
				t.Fatal(err)
			}
		}
		s.SetFault(testserver.First(1, testserver.Hang()))
		start := time.Now()
		if _, err := r.ReadAt(b, 300); err != nil || !bytes.Equal(b, want[300:300+source.SmallRead]) {
			t.Errorf("ReadAt failed or returned wrong data (error: %v)", err)
		}
		if took := time.Since(start); took > time.Second || len(s.Requests("")) != 2 {
			t.Errorf("ReadAt took %v with requests %v, want two requests within 1s", took, s.Requests(""))
		}
		s.SetFault(testserver.Hang())
		if _, err := r.ReadAt(b, 300); err == nil {
			t.Error("no error if both hang")
		}
	})
}

// Small sequential reads must be combined into a few requests, and small scattered reads must not download much extra
// data.
func TestBufferingAdaptsToAccessPattern(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, want := sourcetest.NewStore(t), sourcetest.Content("x", 4<<20)
		s.Put("x", want)
		for step, most := range map[int]int64{1000: 4 << 20, 1 << 19: 8 * source.MinBuffer} {
			var fetched atomic.Int64
			r, err := source.Open(source.WithByteCounter(t.Context(), &fetched), sourcetest.List(t, "s3://bkt/x"))
			if err != nil {
				t.Fatal(err)
			}
			s.SetFault(nil)
			for off, b := 0, make([]byte, 50); off < len(want); off += step {
				if _, err := r.ReadAt(b, int64(off)); err != nil || !bytes.Equal(b, want[off:off+50]) {
					t.Fatalf("at %d: ReadAt failed or returned wrong data (error: %v)", off, err)
				}
			}
			r.Close()
			if len(s.Requests("")) > 16 || fetched.Load() > most {
				t.Errorf("every %d bytes: %d bytes in %v", step, fetched.Load(), s.Requests(""))
			}
		}
	})
}

func TestCloseCancelsPendingDownloads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // synctest fails the test if a goroutine leaks
		bucket, _ := sourcetest.SharedBucket(sourcetest.LargeSize)
		s, _ := sourcetest.Serve(t, bucket)
		f := sourcetest.List(t, "s3://bkt/x")
		s.SetFault(func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
			if i > 1 {
				<-r.Context().Done()
			}
			return w
		})
		r, err := source.OpenSequential(t.Context(), f)
		if err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		if err := r.Close(); err != nil || time.Since(start) > 0 {
			t.Errorf("Close returned %v after %v, want nil immediately", err, time.Since(start))
		}
		if _, err := r.Read(make([]byte, 1)); err == nil {
			t.Error("no error for a read after Close")
		}
	})
}

// An invalid URL, endpoint or credential setting must make List fail quickly with a descriptive error.
func TestListReportsConfigurationErrors(t *testing.T) {
	for name, c := range map[string]struct {
		path  string
		env   map[string]string
		fault testserver.Fault
		is    error
		says  string
	}{
		"no such bucket":       {"s3://typo/x", nil, nil, fs.ErrNotExist, "no such bucket: typo; check the bucket name"},
		"no such bucket below": {"s3://typo/x/*.csv", nil, nil, fs.ErrNotExist, "no such bucket: typo; check the bucket name"},
		"no such host":         {"https://typo.test/x", nil, nil, nil, "no such host"},
		"no such endpoint":     {"s3://bkt/x", map[string]string{"AWS_ENDPOINT_URL": "http://typo.test"}, nil, nil, "no such host; check the URL and AWS_ENDPOINT_URL"},
		"AWS":                  {"s3://bkt/x", map[string]string{"AWS_ENDPOINT_URL": "", "AWS_REGION": "eu-north-1"}, nil, nil, "lookup bkt.s3.eu-north-1.amazonaws.com:443"},
		"may not":              {"s3://bkt/x", nil, testserver.Status(403, "AccessDenied"), fs.ErrPermission, "s3://bkt/x: access denied: the credentials"},
		"nobody":               {"s3://bkt/", map[string]string{"AWS_ACCESS_KEY_ID": ""}, testserver.Status(403, "AccessDenied"), fs.ErrPermission, "; set AWS_PROFILE, or AWS_ACCESS_KEY_ID"},
		"no such profile":      {"s3://bkt/x", map[string]string{"AWS_PROFILE": "typo"}, nil, nil, "typo"},
		"a directory":          {"http://store.test/bkt/", nil, nil, nil, "cannot list files on a web server"},
		"a pattern":            {"http://store.test/bkt/*.tar", nil, nil, nil, "cannot list files on a web server"},
		"an archive":           {"s3://bkt/", nil, testserver.Status(403, "InvalidObjectState"), nil, "InvalidObjectState: a message"},
		"no host":              {"http:///x", nil, nil, nil, "is not a valid URL"},
		"no bucket":            {"s3://*/x", nil, nil, nil, "invalid bucket name"},
		"another store":        {"ftp://b/x", nil, nil, nil, "supported schemes are s3, gs, az, hf, http and https"},
		"an account":           {"az://box@account/x", nil, nil, nil, "without @account, and set AZURE_STORAGE_ACCOUNT"},
		"a signature":          {"gs://b/x?X-Goog-Signature=1", nil, nil, nil, "gs://b/x: only http:// and https:// URLs can contain a password or a query string; set GOOGLE_"},
		"fsspec's Google":      {"gcs://b/x", nil, nil, nil, "use gs://bucket/prefix/"},
		"another spelling":     {"s3a://b/x", nil, nil, nil, "use s3://bucket/prefix/"},
		"Azure's container":    {"abfss://box@acct.dfs.test/x/", nil, nil, nil, "abfss://box@acct.dfs.test/x/: unsupported URL scheme"},
		"Azure's account":      {"wasbs://box@acct.blob.test/x/?sv=1&sig=hush", nil, nil, nil, "in this case, az://box/x/ and AZURE_STORAGE_ACCOUNT=acct"},
		"another Azure cloud":  {"abfss://box@acct.dfs.other.test/x/", nil, nil, nil, "=acct and AZURE_STORAGE_SERVICE_ENDPOINT=https://acct.blob.other.test)"},
		"Hadoop's Azure":       {"abfss://c@a.test/x", nil, nil, nil, "use az://container/prefix/"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := sourcetest.NewStore(t)
				for k, v := range c.env {
					t.Setenv(k, v)
				}
				s.SetFault(c.fault)
				start := time.Now()
				files, err := source.List(t.Context(), c.path)
				if err == nil || !strings.Contains(err.Error(), c.says) || c.is != nil && !errors.Is(err, c.is) {
					t.Errorf("List = %v, %v; want an error that contains %q and wraps %v", files, err, c.says, c.is)
				}
				if took := time.Since(start); took > 3*time.Second {
					t.Errorf("List took %v, want at most 3s", took)
				}
			})
		})
	}
}

func TestDatasetsShareConcurrentRequestLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, sets = 4, 20
		s := sourcetest.NewStore(t)
		s.Put("x", sourcetest.Content("x", 100))
		remote.Network.Requests = make(chan struct{}, limit)
		proceed := make(chan struct{})
		s.SetFault(testserver.Hook(func(http.ResponseWriter, *http.Request) { <-proceed }))
		var all sync.WaitGroup
		for range sets {
			all.Go(func() {
				if _, err := source.List(source.With(t.Context(), "", nil), "http://store.test/bkt/x"); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		atOnce := len(s.Requests(""))
		all.Go(func() {
			other, _ := inflight.With(t.Context())
			if _, err := source.List(source.With(other, "", nil), "http://store.test/bkt/x"); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		if len(s.Requests("")) != atOnce+1 {
			t.Error("the request of another pipeline waits for the stalled ones")
		}
		close(proceed)
		all.Wait()
		if total := len(s.Requests("")); atOnce != limit+remote.ReservedRequests || total != sets+1 {
			t.Errorf("%d requests at once, and %d in all", atOnce, total)
		}
	})
}

// alwaysOK is a ResponseWriter that always sends status 200. It imitates rclone's S3 server, which answers range
// requests with 200 instead of 206.
type alwaysOK struct{ http.ResponseWriter }

func (w alwaysOK) WriteHeader(int) { w.ResponseWriter.WriteHeader(http.StatusOK) }

func TestRangeResponseWithStatus200IsAccepted(t *testing.T) {
	for _, root := range []string{"s3://bkt/", "http://store.test/bkt/"} {
		synctest.Test(t, func(t *testing.T) {
			bucket, want := sourcetest.SharedBucket(source.SmallRead + 7)
			s, _ := sourcetest.Serve(t, bucket)
			s.SetFault(func(_ int, w http.ResponseWriter, _ *http.Request) http.ResponseWriter { return alwaysOK{w} })
			sourcetest.CheckReads(t, sourcetest.List(t, root+"x"), want)
		})
	}
}
