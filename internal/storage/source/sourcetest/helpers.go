package sourcetest

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// WantError fails the test unless the message of err contains every string in texts.
func WantError(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("the error lacks %q: %v", text, err)
		}
	}
}

// HubDatasetURL is the URL of the dataset that package hubtest serves.
const HubDatasetURL = "hf://datasets/user/set"

// CaptureWarnings returns a context with a temporary cache directory, and a builder that collects its warnings.
func CaptureWarnings(t *testing.T) (context.Context, *strings.Builder) {
	var all strings.Builder
	return source.With(t.Context(), t.TempDir(), func(s string) { all.WriteString(s + "\n") }), &all
}

// ReadSequential reads all of f with source.OpenSequential.
func ReadSequential(ctx context.Context, f source.File) ([]byte, error) {
	r, err := source.OpenSequential(ctx, f)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

const LargeSize = 2*source.RangeSize + 1000 // a file size that takes three range requests

// SharedBucket returns a bucket with an object "x" of the given size, and that object's content. Both are shared
// between tests, because computing the checksums of a large object takes longer than reading it.
func SharedBucket(size int) (*testserver.Bucket, []byte) {
	if sharedContents[size] == nil {
		sharedBuckets[size], sharedContents[size] = NewBucket(), Content("x", size)
		sharedBuckets[size].Put("x", sharedContents[size])
	}
	return sharedBuckets[size], sharedContents[size]
}

var sharedBuckets, sharedContents = map[int]*testserver.Bucket{}, map[int][]byte{}

// List returns the file that matches path. It fails the test unless there is exactly one.
func List(t *testing.T, path string) source.File {
	t.Helper()
	files, err := source.List(t.Context(), path)
	if err != nil || len(files) != 1 {
		t.Fatalf("%s: %d files, %v", path, len(files), err)
	}
	return files[0]
}

// RejectUnless returns a fault that responds with the given status and error code to requests for which ok returns
// false.
func RejectUnless(status int, code string, ok func(*http.Request) bool) testserver.Fault {
	return testserver.If(func(r *http.Request) bool { return !ok(r) }, testserver.Status(status, code))
}

// CorruptRequest flips one bit in the body of r.
func CorruptRequest(r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	body[0] ^= 1
	r.Body = io.NopCloser(bytes.NewReader(body))
}
