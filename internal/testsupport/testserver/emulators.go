package testserver

import (
	"bytes"
	"log/slog"
	"net"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// StartVersityGW starts a real S3 server with an empty bucket, and returns the bucket's s3:// URL. It sets
// environment variables, so the test cannot be parallel. It skips the test if versitygw is not installed.
func StartVersityGW(t testing.TB) string {
	bucket, _ := StartVersityGWIn(t, t.TempDir())
	return bucket
}

// StartVersityGWIn is like StartVersityGW, but stores the bucket in a subdirectory of root, which it also returns.
func StartVersityGWIn(t testing.TB, root string) (bucket, dir string) {
	needs.Unix(t, "versitygw's POSIX backend")
	program := lookPath(t, "versitygw", "go install github.com/versity/versitygw/cmd/versitygw@v1.12.0")
	name, addr := newBucketName(), freeport.Addr(t)
	dir = filepath.Join(root, name)
	if err := os.Mkdir(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(program, "--quiet", "--port", addr, "posix", root)
	cmd.Env = append(os.Environ(), "ROOT_ACCESS_KEY=key", "ROOT_SECRET_KEY=secret")
	runServer(t, cmd, addr)
	routeS3(t, name, proxyTo("http://"+addr).ServeHTTP)
	return "s3://" + name, dir
}

// lookPath returns the path of program. If the program is not found, it skips the test with a message that suggests
// the install command.
func lookPath(t testing.TB, program, install string) string {
	path, err := exec.LookPath(program)
	if err != nil {
		t.Skipf("this test requires %s; install it with: %s", program, install)
	}
	return path
}

// runServer starts cmd and waits until it accepts connections on addr. The process is killed when the test ends.
func runServer(t testing.TB, cmd *exec.Cmd, addr string) {
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		cmd.Wait()
		close(ended)
	}()
	t.Cleanup(func() {
		cmd.Process.Kill()
		<-ended
	})
	for {
		if c, err := net.Dial("tcp", addr); err == nil {
			c.Close()
			return
		}
		select {
		case <-ended:
			t.Fatalf("%s exited unexpectedly: %s", cmd.Path, &output)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// Proxy starts a reverse proxy for endpoint, so that a test can inject faults.
func Proxy(t T, endpoint string) *Server { return Start(t, proxyTo(endpoint)) }

func proxyTo(endpoint string) *httputil.ReverseProxy {
	to, err := url.Parse(endpoint)
	if err != nil {
		panic(err)
	}
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(to)
			r.Out.Host = r.In.Host // the Host header is part of the signature
		},
		// Discard the log messages about requests that clients cancel.
		ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
	}
}
