package source

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/shardfeed/shardfeed/internal/freeport"
	"github.com/shardfeed/shardfeed/internal/testserver"
)

// startS3 starts a real server of S3 with a bucket bkt, which is the directory
// dir. put stores an object.
func startS3(t *testing.T) (endpoint, dir string, put func(name string, content []byte)) {
	program, err := exec.LookPath("versitygw")
	if err != nil {
		t.Skip("needs a server of S3: go install github.com/versity/versitygw/cmd/versitygw@v1.8.0")
	}
	addr, root := freeport.Addr(t), t.TempDir()
	cmd := exec.Command(program, "--quiet", "--port", addr, "posix", root)
	cmd.Env = append(os.Environ(), "ROOT_ACCESS_KEY=key", "ROOT_SECRET_KEY=secret")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	endpoint = "http://" + addr
	connect(t, endpoint, nil)
	client, err := network.s3.connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	err = try(t.Context(), "s3://bkt", tries, func(ctx context.Context) error { // until it listens
		_, err := client.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: aws.String("bkt")})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return endpoint, filepath.Join(root, "bkt"), func(name string, content []byte) {
		t.Helper()
		_, err := client.PutObject(t.Context(), &s3.PutObjectInput{Bucket: aws.String("bkt"), Key: &name, Body: bytes.NewReader(content)})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestVersityGW(t *testing.T) {
	_, dir, put := startS3(t)
	testBackend(t, "s3://bkt/", true, put)
	_, want := bucketOf(large)
	put("large", want)
	read(t, list(t, "s3://bkt/large"), want)

	// A file that the server hasn't written has no ETag.
	if err := os.WriteFile(filepath.Join(dir, "own[1]"), want, 0o666); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"s3://bkt/own[1]", "s3://bkt/own*"} {
		read(t, list(t, path), want)
	}
}

// The same through a proxy that spoils every third answer.
func TestVersityGWWithFaults(t *testing.T) {
	endpoint, _, put := startS3(t)
	to, err := url.Parse(endpoint)
	if err != nil {
		t.Fatal(err)
	}
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(to)
		r.Out.Host = r.In.Host // which is signed
	}}
	faults := []testserver.Fault{testserver.Status(500, "InternalError"), testserver.Cut(10), testserver.Status(503, "SlowDown"), testserver.Damage(2)}
	server := testserver.Start(t, proxy)
	server.SetFault(func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		switch n := i + 1; {
		case n%3 != 0:
			return w
		case r.Header.Get("Range") != "" || r.URL.Query().Has("list-type"):
			return faults[n/3%3](i, w, r) // nothing shows that a range or a listing is damaged
		default:
			return faults[n/3%len(faults)](i, w, r)
		}
	})
	connect(t, server.URL, nil)
	testBackend(t, "s3://bkt/", true, put)
}
