//go:build !nocloud

package gcs_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/oauth2"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/gcs"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
)

// The client must retry until the metadata server accepts connections, and return a descriptive error if it never
// provides a token. The server is an in-memory fake, and the transport cannot reach any other host.
func TestGCSMetadataServerStartsLate(t *testing.T) {
	for name, c := range map[string]struct {
		after  time.Duration // delay until the server accepts connections
		status int
		body   string
		says   string
	}{
		"at once":            {0, 200, `{"access_token":"hush","expires_in":3600}`, ""},
		"soon":               {3 * time.Second, 200, `{"access_token":"hush","expires_in":3600}`, ""},
		"after a whole miss": {gcs.MetadataTimeout + 3*time.Second, 200, `{"access_token":"hush","expires_in":3600}`, ""},
		"never":              {time.Hour, 0, "", "failed to get a token from Google's metadata server: no response"},
		"another universe":   {0, 200, `{"access_token":"hush","expires_in":3600}`, "universe other.test"},
		"no account":         {0, 404, "hush", "404 Not Found"},
		"another server":     {0, 200, "hush", "does not contain a valid access token"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				t.Setenv("GCE_METADATA_HOST", "store.test:81")
				start := time.Now()
				_, dial := sourcetest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if r.URL.Path == "/computeMetadata/v1/universe/universe-domain" {
						if name == "another universe" {
							fmt.Fprint(w, "other.test")
						} else {
							http.NotFound(w, r)
						}
						return
					}
					if r.URL.Path != "/computeMetadata/v1/instance/service-accounts/default/token" || r.Header.Get("Metadata-Flavor") != "Google" {
						t.Errorf("unexpected request for %s with headers %v", r.URL, r.Header)
					}
					w.WriteHeader(c.status)
					fmt.Fprint(w, c.body)
				}))
				transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
					if time.Since(start) < c.after {
						return nil, syscall.ECONNREFUSED
					}
					return dial(ctx, network, address)
				}}
				startFakeGCS(t, privateBucketHandler(func() string { return "hush" }), func() (*oauth2.Token, error) { return gcs.MetadataToken(transport) })
				_, err := source.List(t.Context(), "gs://bkt/")
				if text := fmt.Sprint(err); (err == nil) != (c.says == "") || !strings.Contains(text, c.says) || strings.Contains(text, "hush") {
					t.Errorf("got error %v, want %q (empty means success) without secrets", err, c.says)
				}
				if took := time.Since(start); took > min(c.after, 2*gcs.MetadataTimeout)+2*time.Second {
					t.Errorf("List took too long: %v", took)
				}
			})
		})
	}
}
