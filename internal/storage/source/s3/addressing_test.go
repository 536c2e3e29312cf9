//go:build !nocloud

package s3_test

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/s3"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
)

// If a server rejects path-style requests, the error must suggest virtual-hosted addressing, and that setting must
// work. Requests must not include the x-id parameter, which such a server may reject.
func TestS3VirtualHostedAddressing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := sourcetest.NewBucket()
		s, dial := sourcetest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.URL.Path = "/bkt" + r.URL.Path
			if r.Host != "bkt.store.test" {
				r.URL.Path = "/typo"
			}
			b.ServeHTTP(w, r)
		}))
		s.SetFault(sourcetest.RejectUnless(400, "PathStyleRequestNotAllowed", func(r *http.Request) bool {
			if r.URL.Query().Has("x-id") {
				t.Errorf("%s %s includes the x-id parameter", r.Method, r.URL)
			}
			return r.Host != "store.test"
		}))
		for _, path := range []string{"s3://bkt/", "s3://bkt/x"} {
			_, err := source.List(t.Context(), path)
			sourcetest.WantError(t, err, "addressing_style virtual")
		}

		sourcetest.Connect(t, "http://store.test", func(ctx context.Context, network, _ string) (net.Conn, error) {
			return dial(ctx, network, "store.test:80")
		})
		useAWSConfigFile(t, "AWS_CONFIG_FILE", "[default]\naws_access_key_id = k\naws_secret_access_key = s\ns3 =\n  addressing_style = virtual\n")
		remote.Network.UploadPartSize = 1000
		sourcetest.TestBackend(t, "s3://bkt/", true, b.Put)
		sourcetest.TestWrites(t, "s3://bkt/")
	})
}

func TestAddressingStyleIsReadFromAWSConfig(t *testing.T) {
	const virtual = "s3 =\n    addressing_style = virtual\n"
	for _, c := range []struct {
		profile, file, text string
		want                string
	}{
		{"", "CONFIG", "[default]\n" + virtual, "virtual"},
		{"", "CONFIG", "[profile default]\n" + virtual, "virtual"},
		{"", "CONFIG", "\ufeff[default] # mine\r\n  s3=\r\n\r\n; why\r\n    max_queue_size = 1\r\n    Addressing_Style=Virtual # too\r\n", "virtual"},
		{"", "CONFIG", "[default]\ns3 =\n\taddressing_style = path", "path"},
		{"", "CONFIG", "[default]\ns3 =\n  addressing_style = auto", "auto"},
		{"", "CONFIG", "[default]\ns3 =\n  addressing_style = host", "unknown"},
		{"", "CONFIG", "[default]\ns3 =\nother =\n  addressing_style = virtual", "auto"},
		{"", "CONFIG", "[default]\ns3 =\n# addressing_style = virtual", "auto"},
		{"", "CONFIG", "[default]\n[profile a]\n" + virtual, "auto"},
		{"a", "CONFIG", "[default]\n" + virtual + "[profile a]\n", "auto"},
		{"a b", "CONFIG", "[profile  \"a b\"]\n" + virtual, "virtual"},
		{"a", "SHARED_CREDENTIALS", "[a]\n" + virtual, "virtual"},
	} {
		sourcetest.Connect(t, "http://store.test", nil)
		t.Setenv("AWS_DEFAULT_PROFILE", "")
		t.Setenv("AWS_PROFILE", c.profile)
		useAWSConfigFile(t, "AWS_"+c.file+"_FILE", c.text)
		ctx, said := sourcetest.CaptureWarnings(t)
		atAWS, elsewhere := s3.UsePathStyle(ctx, false), s3.UsePathStyle(ctx, true)
		if atAWS != (c.want == "path") || elsewhere != (c.want != "virtual") || strings.Contains(said.String(), "addressing_style") != (c.want == "unknown") {
			t.Errorf("%+v: path style at AWS %v, elsewhere %v, and the warnings %q", c, atAWS, elsewhere, said)
		}
	}
}
