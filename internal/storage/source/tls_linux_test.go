package source_test

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/hubtest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// The HTTPS, S3 and Hugging Face backends must pass the conformance suite against TLS servers that prefer HTTP/2.
func TestBackendConformanceOverTLS(t *testing.T) {
	certificate := filepath.Join(t.TempDir(), "certificate.pem")
	t.Setenv("SSL_CERT_FILE", certificate)
	start := func(t *testing.T, h http.Handler) string {
		server := testserver.StartTLS(t, h)
		if err := os.WriteFile(certificate, hubtest.Certificate(server), 0o666); err != nil {
			t.Fatal(err)
		}
		resp, err := server.Client().Head(server.URL)
		if err != nil || resp.ProtoMajor != 2 {
			t.Fatalf("the server doesn't speak HTTP/2: %v", err)
		}
		sourcetest.Connect(t, server.URL, nil)
		return server.URL
	}
	t.Run("https", func(t *testing.T) {
		s := sourcetest.NewBucket()
		sourcetest.TestBackend(t, start(t, s)+"/bkt/", false, s.Put)
	})
	for name, bundle := range map[string]string{"s3": "", "s3 with AWS_CA_BUNDLE": certificate} {
		t.Run(name, func(t *testing.T) {
			s := sourcetest.NewBucket()
			t.Setenv("AWS_CA_BUNDLE", bundle)
			start(t, s)
			sourcetest.TestBackend(t, "s3://bkt/", true, s.Put)
		})
	}
	t.Run("hf", func(t *testing.T) {
		s := new(hubtest.Hub)
		s.CDN = start(t, s)
		hubtest.Use(t, start(t, s))
		sourcetest.TestBackend(t, sourcetest.HubDatasetURL+"/", true, s.Put)
	})
}
