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
)

// StartVersityGW starts a real server of S3 with an empty bucket, and returns s3://bucket. It sets
// the environment, so the test can't be parallel. It skips the test if versitygw is missing.
func StartVersityGW(t testing.TB) string {
	bucket, _ := StartVersityGWIn(t, t.TempDir())
	return bucket
}

// StartVersityGWIn is StartVersityGW with the bucket as a folder of root. It also returns that folder.
func StartVersityGWIn(t testing.TB, root string) (bucket, dir string) {
	program := lookPath(t, "versitygw", "go install github.com/versity/versitygw/cmd/versitygw@v1.8.0")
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

// lookPath returns the path of a program, or skips the test and says how to install it.
func lookPath(t testing.TB, program, install string) string {
	path, err := exec.LookPath(program)
	if err != nil {
		t.Skipf("this test requires %s; install it with: %s", program, install)
	}
	return path
}

// runServer runs a program until the test ends. It returns when the program listens on addr.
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

// Proxy starts a server that passes requests on to another, so that a test can add faults.
func Proxy(t T, endpoint string) *Server { return Start(t, proxyTo(endpoint)) }

func proxyTo(endpoint string) *httputil.ReverseProxy {
	to, err := url.Parse(endpoint)
	if err != nil {
		panic(err)
	}
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(to)
			r.Out.Host = r.In.Host // which is signed
		},
		ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError), // clients cancel requests
	}
}
