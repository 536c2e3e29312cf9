package source_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/hubtest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// startFlakyServer serves file at url, and returns a flag that simulates an outage. While the flag is set, new
// connections fail with dialErr and the fault f is applied to requests. Either may be nil.
func startFlakyServer(t *testing.T, url string, file []byte, f testserver.Fault, dialErr error) (down *atomic.Bool) {
	bucket, hub := sourcetest.NewBucket(), &hubtest.Hub{CDN: "http://store.test:81"}
	bucket.Put("x.tar", file)
	hub.Put("x.tar", file)
	down, h := new(atomic.Bool), http.Handler(bucket)
	if strings.HasPrefix(url, "hf:") {
		h = hub
	}
	s, dial := sourcetest.Serve(t, h)
	s.SetFault(func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		w.Header().Set("Connection", "close")
		if down.Load() && f != nil {
			return f(i, w, r)
		}
		return w
	})
	sourcetest.Connect(t, "http://store.test", func(ctx context.Context, network, address string) (net.Conn, error) {
		if down.Load() && dialErr != nil {
			return nil, dialErr
		}
		return dial(ctx, network, address)
	})
	hubtest.Use(t, "http://store.test/")
	return down
}

var remoteURLs = []string{"http://store.test/bkt/x.tar", "s3://bkt/x.tar", sourcetest.HubDatasetURL + "/x.tar"}

func TestReadRecoversAfterOutage(t *testing.T) {
	const lasts = 130 * time.Second
	for name, c := range map[string]struct {
		fault   testserver.Fault
		dialing error
	}{
		"refused": {nil, syscall.ECONNREFUSED},
		"no DNS":  {nil, &net.DNSError{IsNotFound: true}},
		"502":     {testserver.Status(502, ""), nil},
		"hangs":   {testserver.Hang(), nil},
		"stalls":  {testserver.Stall(10), nil},
		"resets":  {testserver.Cut(10), nil},
		"says to wait": {func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
			w.Header().Set("Retry-After", "1")
			return testserver.Status(503, "")(i, w, r)
		}, nil},
	} {
		for _, url := range remoteURLs {
			synctest.Test(t, func(t *testing.T) {
				want := sourcetest.Content("x", 5000)
				down := startFlakyServer(t, url, want, c.fault, c.dialing)
				ctx, said := sourcetest.CaptureWarnings(t)
				files, err := source.List(ctx, url)
				if err != nil {
					t.Fatal(err)
				}
				down.Store(true)
				start := time.Now()
				time.AfterFunc(lasts, func() { down.Store(false) })
				got, err := sourcetest.ReadSequential(ctx, files[0])
				took, lines := time.Since(start), strings.Count(said.String(), "\n")
				if err != nil || !bytes.Equal(got, want) || took < lasts || took > lasts+remote.Deadline+remote.MaxWait || lines < 2 || lines > 14 {
					t.Errorf("%s, %s: %v after %v, with the warnings %q", url, name, err, took, said)
				}
			})
		}
	}
}

func TestListFailsFastIfConnectionIsRefused(t *testing.T) {
	for _, url := range remoteURLs {
		synctest.Test(t, func(t *testing.T) {
			startFlakyServer(t, url, nil, nil, syscall.ECONNREFUSED).Store(true)
			ctx, _ := sourcetest.CaptureWarnings(t)
			start := time.Now()
			if _, err := source.List(ctx, url); err == nil || time.Since(start) > 2*time.Second {
				t.Errorf("List(%s) returned %v after %v, want an error within 2s", url, err, time.Since(start))
			}
		})
	}
}

// If the server does not support range requests, an interrupted download cannot be resumed. It must restart, and
// still return the correct content.
func TestDownloadRestartsWithoutRangeSupport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, want := sourcetest.NewStore(t), sourcetest.Content("x", 100_000)
		s.Put("x", want)
		f := sourcetest.List(t, "http://store.test/bkt/x")
		s.SetFault(func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
			r.Header.Del("Range")
			return testserver.First(4, testserver.Cut(50_000))(i, w, r)
		})
		if got, err := sourcetest.ReadSequential(t.Context(), f); err != nil || !bytes.Equal(got, want) {
			t.Errorf("read %d bytes with error %v, want the original content", len(got), err)
		}
	})
}

func TestFileModifiedAfterListingIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sourcetest.NewStore(t)
		for _, ranges := range []bool{true, false} {
			if !ranges {
				s.SetFault(testserver.NoRanges())
			}
			for _, size := range []int{10, 49_990, 50_000, 60_000} {
				s.Put("x", sourcetest.Content("old", 50_000))
				f := sourcetest.List(t, "http://store.test/bkt/x")
				s.Put("x", sourcetest.Content("new", size))
				start := time.Now()
				tail, tailErr := source.Footer(t.Context(), f, func([]byte) int64 { return 0 })
				all, allErr := sourcetest.ReadSequential(t.Context(), f)
				for _, err := range []error{tailErr, allErr} {
					if len(tail)+len(all) > 0 || !errors.Is(err, remote.ErrChanged) || !strings.HasPrefix(err.Error(), f.Name) || time.Since(start) > 0 {
						t.Errorf("now %d bytes, ranges %v: %v after %v", size, ranges, err, time.Since(start))
					}
				}
			}
		}
	})
}

func TestTimeoutLimitsRetriesDuringOutage(t *testing.T) {
	asksToWait := func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		w.Header().Set("Retry-After", "60")
		return testserver.Status(429, "")(i, w, r)
	}
	faults := map[string]testserver.Fault{"502": testserver.Status(502, ""), "hangs": testserver.Hang(), "asks to wait": asksToWait}
	const lasts = 40 * time.Minute
	for name, fault := range faults {
		for _, url := range remoteURLs {
			for _, timeout := range []time.Duration{2 * time.Second, 20 * time.Minute, time.Hour} {
				for _, whileListing := range []bool{true, false} {
					synctest.Test(t, func(t *testing.T) {
						down := startFlakyServer(t, url, sourcetest.Content("x", 5000), fault, nil)
						ctx, _ := sourcetest.CaptureWarnings(t)
						ctx = source.WithTimeout(ctx, timeout)
						start := time.Now()
						defer time.AfterFunc(lasts, func() { down.Store(false) }).Stop()
						down.Store(whileListing)
						files, err := source.List(ctx, url)
						if err == nil {
							down.Store(!whileListing)
							_, err = sourcetest.ReadSequential(ctx, files[0])
						}
						took := time.Since(start)
						ok := err == nil && took >= lasts
						if timeout < lasts {
							ok = err != nil && strings.Contains(err.Error(), "Options.Timeout") && took >= timeout-time.Minute && took <= timeout+min(timeout, remote.Deadline)
						}
						if !ok {
							t.Errorf("%s, %s, timeout %v, while listing %v: %v after %v", url, name, timeout, whileListing, err, took)
						}
					})
				}
			}
		}
	}
}

func TestSporadic4xxErrorsAreRetried(t *testing.T) {
	for _, url := range remoteURLs[:2] {
		for _, status := range []int{400, 401, 403} {
			synctest.Test(t, func(t *testing.T) {
				s, want := sourcetest.NewStore(t), sourcetest.Content("x", 5000)
				s.Put("x.tar", want)
				f := sourcetest.List(t, url)
				s.SetFault(testserver.First(2, testserver.Status(status, "Stray")))
				if got, err := sourcetest.ReadSequential(t.Context(), f); err != nil || !bytes.Equal(got, want) {
					t.Errorf("%s, %d twice: %v", url, status, err)
				}
				s.SetFault(testserver.Status(status, "Lasting"))
				if _, err := sourcetest.ReadSequential(t.Context(), f); err == nil || len(s.Requests("")) != remote.FewTries {
					t.Errorf("%s, always %d: %v after %d requests", url, status, err, len(s.Requests("")))
				}
			})
		}
	}
}

func TestOnWaitCallbackReportsOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sourcetest.NewStore(t)
		s.Put("x", sourcetest.Content("x", 5000))
		f := sourcetest.List(t, "http://store.test/bkt/x")
		s.SetFault(testserver.First(1, testserver.Status(503, "")))
		var reports []string
		_, err := sourcetest.ReadSequential(source.OnWait(t.Context(), func(why string) { reports = append(reports, why) }), f)
		want := []string{"http://store.test/bkt/x (the server returned 503 Service Unavailable)", ""}
		if err != nil || !slices.Equal(reports, want) {
			t.Errorf("got error %v and reports %q, want nil and %q", err, reports, want)
		}
	})
}
