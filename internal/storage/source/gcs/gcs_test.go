//go:build !nocloud

package gcs_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/oauth2"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/gcs"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

const minChunkSize = 256 << 10

// startGCS starts fake-gcs-server behind a proxy.
func startGCS(t *testing.T) (root string, proxy *testserver.Server) {
	root = testserver.StartGCS(t) + "/"
	proxy = testserver.Proxy(t, os.Getenv("STORAGE_EMULATOR_HOST"))
	sourcetest.Connect(t, proxy.URL, nil)
	t.Setenv("STORAGE_EMULATOR_HOST", strings.TrimPrefix(proxy.URL, "http://"))
	remote.Network.UploadPartSize = minChunkSize
	return root, proxy
}

func TestGCSConformance(t *testing.T) {
	root, proxy := startGCS(t)
	proxy.SetFault(testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("prefix") {
			r.URL.RawQuery += "&maxResults=2"
		}
	}))
	sourcetest.TestBackend(t, root, true, sourcetest.Putter(t, root))
	sourcetest.TestWrites(t, root)
	sourcetest.TestUncleanKeys(t, root, "/b.bin", "sub//b.bin", "./b.bin", "sub/../b.bin", "b.bin/")
	sourcetest.TestRace(t, root+"race", minChunkSize+1)
}

func TestGCSConformanceWithFaults(t *testing.T) {
	root, proxy := startGCS(t)
	remote.Network.UploadPartSize = 8 * minChunkSize
	faults := sourcetest.FailEveryThird(func(r *http.Request) bool { return !r.URL.Query().Has("alt") })
	// Do not fail intermediate chunks: unlike GCS, the emulator would store a retried chunk twice.
	// TestGCSResumableUpload covers those failures.
	proxy.SetFault(func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		if isIntermediateChunk(r) {
			return w
		}
		return faults(i, w, r)
	})
	sourcetest.TestBackend(t, root, true, sourcetest.Putter(t, root))
	sourcetest.TestWrites(t, root)
}

// isIntermediateChunk reports whether r carries a chunk of a resumable upload other than the last.
func isIntermediateChunk(r *http.Request) bool {
	var first, last, size int
	_, err := fmt.Sscanf(r.Header.Get("Content-Range"), "bytes %d-%d/%d", &first, &last, &size)
	return err == nil && last+1 < size
}

func TestGCSChecksumsDetectCorruption(t *testing.T) {
	root, proxy := startGCS(t)
	remote.Network.UploadPartSize = 2 * source.RangeSize
	var damaged atomic.Bool
	proxy.SetFault(testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut && !damaged.Swap(true) {
			sourcetest.CorruptRequest(r)
		}
	}))
	for _, size := range []int{100, source.RangeSize + 100} {
		want := sourcetest.Content("x", size)
		sourcetest.Putter(t, root)("x", want)
		f := sourcetest.List(t, root+"x")
		proxy.SetFault(testserver.If(func(r *http.Request) bool { return r.URL.Query().Has("alt") }, testserver.First(2, testserver.Damage(50))))
		got, err := sourcetest.ReadSequential(t.Context(), f)
		if whole := size < source.RangeSize; whole && (err != nil || !bytes.Equal(got, want)) || !whole && (err == nil || !strings.Contains(err.Error(), "corrupted in transit")) {
			t.Errorf("%d bytes: got error %v, want correct data for a single range and a corruption error for several", size, err)
		}
		proxy.SetFault(nil)
	}
}

// For an object with Content-Encoding: gzip, file reads must return the stored bytes, and Get must return the
// decompressed bytes. GCS decompresses these objects unless the client accepts gzip.
func TestGCSReadsGzipEncodedObjects(t *testing.T) {
	root, proxy := startGCS(t)
	plain := append(sourcetest.Content("x", 2*source.SmallRead), make([]byte, 5000)...)
	var stored bytes.Buffer
	w := gzip.NewWriter(&stored)
	w.Write(plain)
	w.Close()
	bucket, _ := remote.SplitURL(root)
	resp, err := http.Post(proxy.URL+"/upload/storage/v1/b/"+bucket+"/o?uploadType=media&name=x&contentEncoding=gzip", "text/plain", bytes.NewReader(stored.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	sourcetest.CheckReads(t, sourcetest.List(t, root), stored.Bytes())
	sourcetest.CheckReads(t, sourcetest.List(t, root+"x"), stored.Bytes())
	if got, _, err := source.Get(t.Context(), root+"x"); err != nil || !bytes.Equal(got, plain) {
		t.Errorf("Get has %d bytes: %v", len(got), err)
	}
}

// startFakeGCS sends GCS requests to an in-memory server with the handler h. If metadata is not nil, it supplies
// tokens in place of the GCE metadata server.
func startFakeGCS(t *testing.T, h http.HandlerFunc, metadata func() (*oauth2.Token, error)) *testserver.Server {
	s, _ := sourcetest.Serve(t, h)
	endpoint, before := gcs.Endpoint, gcs.Metadata
	t.Cleanup(func() { gcs.Endpoint, gcs.Metadata = endpoint, before })
	gcs.Endpoint = "http://store.test"
	if metadata != nil {
		gcs.Metadata = metadata
	}
	t.Setenv("NO_GCE_CHECK", fmt.Sprint(metadata == nil))
	return s
}

func writeGCSError(w http.ResponseWriter, status int, reason, message string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"error":{"message":%q,"errors":[{"reason":%q}]}}`, message, reason)
}

// privateBucketHandler returns a handler that lists a bucket with one object. It responds with 401 unless the
// request's bearer token equals token().
func privateBucketHandler(token func() string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Authorization"); strings.TrimPrefix(got, "Bearer ") != token() {
			writeGCSError(w, 401, "authError", "not "+got)
			return
		}
		fmt.Fprint(w, `{"items":[{"name":"x","size":"1","generation":"1"}]}`)
	}
}

// A resumable upload must succeed against a server that, like GCS, may store only part of a chunk, ignores bytes that
// it already has, and requires chunks to be multiples of 256 KiB.
func TestGCSResumableUpload(t *testing.T) {
	for name, fault := range map[string]testserver.Fault{
		"no fault":   nil,
		"some fault": sourcetest.FailEveryThird(nil),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				want := sourcetest.Content("x", 5*minChunkSize+1)
				var kept []byte
				s := startFakeGCS(t, func(w http.ResponseWriter, r *http.Request) {
					body, _ := io.ReadAll(r.Body)
					if r.Method == http.MethodPost {
						w.Header().Set("Location", "http://store.test/session?upload_id=hush")
						return
					}
					var first, last, size int
					fmt.Sscanf(r.Header.Get("Content-Range"), "bytes %d-%d/%d", &first, &last, &size)
					if first > len(kept) || last+1-first != len(body) || last+1 < size && len(body)%minChunkSize != 0 {
						t.Errorf("%s after %d bytes", r.Header.Get("Content-Range"), len(kept))
					}
					fresh := body[min(len(kept)-first, len(body)):]
					kept = append(kept, fresh[:min(len(fresh), minChunkSize)]...)
					if len(kept) < size {
						w.Header().Set("Range", fmt.Sprint("bytes=0-", len(kept)-1))
						w.WriteHeader(http.StatusPermanentRedirect)
						return
					}
					sum, _ := remote.HashOf(crc32.New(remote.Castagnoli), sourcetest.SectionOf(kept))
					fmt.Fprintf(w, `{"size":"%d","generation":"1","crc32c":%q}`, size, sum)
				}, nil)
				remote.Network.UploadPartSize = 2 * minChunkSize
				s.SetFault(fault)
				if err := source.Create(t.Context(), "gs://bkt/x", sourcetest.SectionOf(want)); err != nil || !bytes.Equal(kept, want) {
					t.Errorf("%d bytes are stored: %v", len(kept), err)
				}
			})
		})
	}
}

func TestGCSFailedUploadReportsCauseAndDeletesSession(t *testing.T) {
	for _, c := range []struct {
		status                int
		reason, message, says string
	}{
		{403, "forbidden", "no storage.objects.create access", "the credentials do not have write permission"},
		{403, "quotaExceeded", "", "the object storage is full"},
		{400, "required", "Bucket is a requester pays bucket but no user project provided.", "GOOGLE_CLOUD_QUOTA_PROJECT"},
		{410, "gone", "the upload hush has ended", "410 Gone"},
		{308, "", "", "308"},
		{200, "", "", "server stored 0 bytes"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := startFakeGCS(t, func(w http.ResponseWriter, r *http.Request) {
				io.Copy(io.Discard, r.Body)
				if r.Method == http.MethodPost {
					w.Header().Set("Location", "http://store.test/session?upload_id=hush")
					return
				}
				writeGCSError(w, c.status, c.reason, c.message)
			}, nil)
			err := source.Create(t.Context(), "gs://bkt/x", sourcetest.SectionOf([]byte("x")))
			if err == nil || !strings.Contains(err.Error(), c.says) || !strings.Contains(err.Error(), "gs://bkt/x") || strings.Contains(err.Error(), "hush") {
				t.Errorf("status %d: got error %v, want one with the URL and %q, and without the upload ID", c.status, err, c.says)
			}
			if requests := s.Requests("session"); requests[len(requests)-1].Method != http.MethodDelete {
				t.Errorf("the upload session was not deleted; requests: %v", requests)
			}
		})
	}
}

func TestGCSRequesterPays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startFakeGCS(t, privateBucketHandler(func() string { return "" }), nil)
		s.SetFault(sourcetest.RejectUnless(400, "", func(r *http.Request) bool { return r.FormValue("userProject") == "mine" }))
		t.Setenv("GOOGLE_CLOUD_QUOTA_PROJECT", "mine")
		sourcetest.List(t, "gs://bkt/")
	})
}

// Without credentials, listing a public bucket must not wait for the metadata server lookup, which takes seconds
// outside Google Cloud. Listing a private bucket must fail with login instructions.
func TestGCSWithoutCredentials(t *testing.T) {
	for _, token := range []string{"", "needed"} {
		synctest.Test(t, func(t *testing.T) {
			startFakeGCS(t, privateBucketHandler(func() string { return token }), func() (*oauth2.Token, error) {
				time.Sleep(3 * time.Second)
				return nil, errors.New("not on GCE")
			})
			start := time.Now()
			_, err := source.List(t.Context(), "gs://bkt/")
			if took := time.Since(start); token == "" && (err != nil || took > time.Second) {
				t.Errorf("a public bucket after %v: %v", took, err)
			}
			if token != "" && (!errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "no credentials found; run gcloud")) {
				t.Errorf("a private bucket: %v", err)
			}
			time.Sleep(time.Minute) // advance the fake clock until the lookup finishes
		})
	}
}

// The client waits for a slow metadata server, and renews a token that is about to expire or has been revoked.
func TestGCSRenewsMetadataServerTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var issued atomic.Int64
		token := func() string { return fmt.Sprint("hush", issued.Load()) }
		s := startFakeGCS(t, privateBucketHandler(token), func() (*oauth2.Token, error) {
			time.Sleep(3 * time.Second)
			issued.Add(1)
			return &oauth2.Token{AccessToken: token(), Expiry: time.Now().Add(time.Hour)}, nil
		})
		sourcetest.List(t, "gs://bkt/")
		sourcetest.List(t, "gs://bkt/")
		time.Sleep(time.Hour - time.Second)
		sourcetest.List(t, "gs://bkt/")
		if issued.Load() != 2 || len(s.Requests("")) != 4 {
			t.Errorf("got %d tokens for requests %v, want 2 tokens and 4 requests", issued.Load(), s.Requests(""))
		}
		issued.Add(1) // revokes the token
		sourcetest.List(t, "gs://bkt/")
	})
}

func TestGCSValidAndInvalidCredentialsFiles(t *testing.T) {
	const user = `{"type":"authorized_user","client_id":"id","client_secret":"hush","refresh_token":"hush","token_uri":"http://store.test/token"}`
	for name, c := range map[string]struct {
		file   string
		status int // HTTP status from the token endpoint
		token  string
		says   string
	}{
		"a user":           {user, 200, "hush", ""},
		"a refused token":  {user, 200, "hush, too", "may have expired"},
		"a revoked login":  {user, 400, "", "invalid_grant"},
		"an outage":        {user, 500, "", "500 Internal Server Error"},
		"no JSON":          {"hush", 0, "", "must be JSON"},
		"another type":     {`{"type":"hush"}`, 0, "", "unknown type"},
		"a damaged key":    {`{"type":"service_account","private_key":"hush","token_uri":"http://store.test/token"}`, 0, "", "private key"},
		"a key for a path": {"", 0, "", "cannot read the credentials file"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				startFakeGCS(t, func(w http.ResponseWriter, r *http.Request) {
					if r.URL.Path != "/token" {
						privateBucketHandler(func() string { return "hush" })(w, r)
						return
					}
					w.Header().Set("Content-Type", "application/json")
					w.WriteHeader(c.status)
					if c.status == 200 {
						fmt.Fprintf(w, `{"access_token":%q,"expires_in":3600}`, c.token)
					} else {
						fmt.Fprint(w, `{"error":"invalid_grant","error_description":"hush"}`)
					}
				}, nil)
				dir := t.TempDir()
				t.Setenv("CLOUDSDK_CONFIG", dir)
				if c.file == "" {
					t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", user)
				} else if err := os.WriteFile(filepath.Join(dir, "application_default_credentials.json"), []byte(c.file), 0o600); err != nil {
					t.Fatal(err)
				}
				_, err := source.List(t.Context(), "gs://bkt/")
				text := fmt.Sprint(err)
				if (err == nil) != (c.says == "") || !strings.Contains(text, c.says) || strings.Contains(text, "hush") || errors.Is(err, fs.ErrNotExist) {
					t.Errorf("got error %v, want %q (empty means success) without secrets or fs.ErrNotExist", err, c.says)
				}
			})
		})
	}
}

// With STORAGE_EMULATOR_HOST set, requests carry no token. During an outage, the cached listing is used for
// equivalent spellings of the host, but not for a different host.
func TestGCSEmulatorHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startFakeGCS(t, privateBucketHandler(func() string { return "" }), nil)
		t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", "missing")
		cache := t.TempDir()
		ctx := source.With(context.Background(), cache, nil)
		for _, host := range []string{"store.test", "http://store.test/", "http://store.test/storage/v1/"} {
			t.Setenv("STORAGE_EMULATOR_HOST", host)
			if _, err := source.List(ctx, "gs://bkt/"); err != nil {
				t.Errorf("%s: %v", host, err)
			}
			s.SetFault(testserver.Status(500, ""))
		}
		for _, host := range []string{"typo.test", "store.test:port", "ftp://store.test"} {
			t.Setenv("STORAGE_EMULATOR_HOST", host)
			if _, err := source.List(source.With(ctx, cache, nil), "gs://bkt/"); err == nil || !strings.Contains(err.Error(), "STORAGE_EMULATOR_HOST") {
				t.Errorf("%s: %v", host, err)
			}
		}
	})
}
