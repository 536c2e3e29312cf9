//go:build !nocloud

package gcs_test

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
)

// writeTempFile writes text to a new file, and returns its path.
func writeTempFile(t *testing.T, text string) string {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// useFederatedLogin configures credentials that are exchanged for a token at /token. fields are added to their JSON.
func useFederatedLogin(t *testing.T, fields string) {
	t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", writeTempFile(t, fmt.Sprintf(`{%s"type":"external_account","audience":"a",`+
		`"subject_token_type":"b","token_url":"http://store.test/token","credential_source":{"file":%q}}`, fields, writeTempFile(t, "subject"))))
}

// withLogin returns a handler that issues the token "hush" at /token, and passes other requests to h.
func withLogin(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/token" {
			fmt.Fprint(w, `{"access_token":"hush","expires_in":3600}`)
		} else {
			h(w, r)
		}
	}
}

func listWithToken(w http.ResponseWriter, r *http.Request) {
	privateBucketHandler(func() string { return "hush" })(w, r)
}

func TestGCSWaitsForLoginUntilTimeout(t *testing.T) {
	for _, status := range []int{429, 500, 503} {
		synctest.Test(t, func(t *testing.T) {
			s, start := startFakeGCS(t, withLogin(listWithToken), nil), time.Now()
			s.SetFault(sourcetest.RejectUnless(status, "", func(*http.Request) bool { return time.Since(start) > 10*time.Minute }))
			useFederatedLogin(t, "")
			if _, err := source.List(source.WithTimeout(t.Context(), time.Hour), "gs://bkt/"); err != nil {
				t.Errorf("status %d: failed after %v: %v", status, time.Since(start), err)
			}
		})
	}
}

// Only a bucket that requires it is billed to the project in the credentials file.
func TestGCSRequesterPaysWithQuotaProjectOfCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		startFakeGCS(t, withLogin(func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.URL.Path, "/paid/") != (r.FormValue("userProject") == "mine") {
				writeGCSError(w, 400, "required", "Bucket is a requester pays bucket but no user project provided.")
				return
			}
			listWithToken(w, r)
		}), nil)
		useFederatedLogin(t, `"quota_project_id":"mine",`)
		for _, url := range []string{"gs://paid/", "gs://free/", "gs://paid/"} {
			sourcetest.List(t, url)
		}
	})
}

func TestGCSSendsNoTokenToAnotherUniverse(t *testing.T) {
	for _, c := range []struct {
		fields, variable string
		isRefused        bool
	}{
		{`"universe_domain":"googleapis.com",`, "googleapis.com", false},
		{`"universe_domain":"other.test",`, "", true},
		{`"source_credentials":{"universe_domain":"other.test"},`, "", true},
		{"", "other.test", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := startFakeGCS(t, withLogin(listWithToken), nil)
			useFederatedLogin(t, c.fields)
			t.Setenv("GOOGLE_CLOUD_UNIVERSE_DOMAIN", c.variable)
			_, err := source.List(t.Context(), "gs://bkt/")
			if strings.Contains(fmt.Sprint(err), "universe other.test") != c.isRefused || (len(s.Requests("")) == 0) != c.isRefused {
				t.Errorf("%+v: got error %v after the requests %v", c, err, s.Requests(""))
			}
		})
	}
}

// GCS decompresses an object with a compressed content type even if the client accepts gzip.
func TestGCSReadsObjectThatIsAlwaysDecompressed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		want := sourcetest.Content("x", 100)
		startFakeGCS(t, func(w http.ResponseWriter, r *http.Request) {
			if !r.URL.Query().Has("alt") {
				fmt.Fprint(w, `{"size":"30","generation":"1","crc32c":"AAAAAA=="}`)
				return
			}
			w.Header().Set("X-Goog-Generation", "1")
			w.Header().Set("Transfer-Encoding", "chunked") // omit the length
			w.Write(want)
		}, nil)
		ctx := source.WithScanning(source.With(t.Context(), "", nil))
		defer source.Release(ctx)
		f, err := source.Measure(ctx, sourcetest.List(t, "gs://bkt/x"))
		if err != nil {
			t.Fatal(err)
		}
		for range 2 { // the second read is from the cache, for which the checksum would be requested
			if got, err := sourcetest.ReadSequential(ctx, f); err != nil || !bytes.Equal(got, want) {
				t.Errorf("read %d bytes, want %d: %v", len(got), len(want), err)
			}
		}
	})
}
