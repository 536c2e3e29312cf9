package main

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// writeMNISTFiles writes n synthetic 8×8 images and their labels to dir in MNIST's IDX format.
func writeMNISTFiles(t *testing.T, dir, split string, n int) {
	t.Helper()
	r := rand.New(rand.NewPCG(1, uint64(n)))
	images := binary.BigEndian.AppendUint32([]byte{0, 0, 8, 3}, uint32(n))
	images = append(images, 0, 0, 0, 8, 0, 0, 0, 8)
	labels := binary.BigEndian.AppendUint32([]byte{0, 0, 8, 1}, uint32(n))
	for range n {
		label := r.IntN(10)
		labels = append(labels, byte(label))
		for i := range 64 {
			images = append(images, byte(r.IntN(100)+i%(label+1)*15))
		}
	}
	for name, text := range map[string][]byte{"images-idx3": images, "labels-idx1": labels} {
		if err := os.WriteFile(filepath.Join(dir, split+"-"+name+"-ubyte"), text, 0o666); err != nil {
			t.Fatal(err)
		}
	}
}

// Two ranks train from an S3 server behind a proxy that fails or truncates every third response. The losses must
// match those of a run on local files, including after an earlier run was killed in the middle of a download.
func TestTrainFromUnreliableS3Server(t *testing.T) {
	t.Parallel()
	program, err := exec.LookPath("versitygw")
	if err != nil {
		t.Skip("needs a server of S3: go install github.com/versity/versitygw/cmd/versitygw@v1.12.0")
	}
	root, addr := t.TempDir(), freeport.Addr(t)
	bucket := filepath.Join(root, "bkt")
	if err := os.Mkdir(bucket, 0o777); err != nil {
		t.Fatal(err)
	}
	writeMNISTFiles(t, bucket, "train", 640)
	writeMNISTFiles(t, bucket, "test", 100)
	server := exec.Command(program, "--quiet", "--port", addr, "posix", root)
	server.Env = append(os.Environ(), "ROOT_ACCESS_KEY=key", "ROOT_SECRET_KEY=secret")
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	defer server.Wait()
	defer server.Process.Kill()

	var requests, killAt atomic.Int64
	reached := make(chan bool)
	target := &url.URL{Scheme: "http", Host: addr}
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.Out.Host = r.In.Host // the request signature covers the Host header
	}}
	front := testserver.Start(t, proxy)
	front.SetFault(func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		switch n := requests.Add(1); {
		case n == killAt.Load():
			reached <- true
			return testserver.Hang()(i, w, r)
		case n%6 == 2:
			return testserver.Status(http.StatusInternalServerError, "InternalError")(i, w, r)
		case n%6 == 5:
			return testserver.Cut(10)(i, w, r)
		}
		return w
	})
	env := func(cache string) []string { return append(testserver.S3Env(front.URL), "SHARDFEED_CACHE="+cache) }
	run := func(data, cache string) (trainResult, map[[2]int][]int) {
		log := t.TempDir()
		stdout, stderr, status := runShardfeed(t, env(cache), trainArgs(data, "--nproc", "2", "--samples-log", log)...)
		if status != 0 {
			t.Fatalf("%s: %s", data, stderr)
		}
		return parseTrainOutput(t, stdout), readSamplesLog(t, log)
	}
	want, samples := run(bucket, t.TempDir())
	got, same := run("s3://bkt/", t.TempDir())
	if !maps.Equal(got.losses, want.losses) || !maps.EqualFunc(same, samples, slices.Equal) {
		t.Errorf("other losses or samples than on local files: %v, want %v", got.losses, want.losses)
	}

	cache := t.TempDir()
	killAt.Store(requests.Load() + 9)
	killed := exec.Command("shardfeed", trainArgs("s3://bkt/", "--nproc", "2")...)
	killed.Env = append(os.Environ(), env(cache)...)
	if err := killed.Start(); err != nil {
		t.Fatal(err)
	}
	<-reached
	killed.Process.Kill()
	killed.Wait()
	if again, _ := run("s3://bkt/", cache); !maps.Equal(again.losses, want.losses) {
		t.Errorf("after a kill in a download: losses %v, want %v", again.losses, want.losses)
	}

	_, stderr, status := runShardfeed(t, env(cache), trainArgs("s3://none/")...)
	if status != 1 || !strings.Contains(stderr, "none") {
		t.Errorf("a bucket that isn't there: status %d: %s", status, stderr)
	}
	fmt.Fprintln(t.Output(), requests.Load(), "requests;", strings.TrimSpace(stderr))
}
