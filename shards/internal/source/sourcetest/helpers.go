package sourcetest

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// WantError checks that an error has all the texts.
func WantError(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("the error lacks %q: %v", text, err)
		}
	}
}

// HubSet is the URL of the data set that package hubtest serves.
const HubSet = "hf://datasets/user/set"

// Warned returns a context with a cache, and its warnings.
func Warned(t *testing.T) (context.Context, *strings.Builder) {
	var all strings.Builder
	return source.With(t.Context(), t.TempDir(), func(s string) { all.WriteString(s + "\n") }), &all
}

// Streamed reads a whole file with source.OpenSequential.
func Streamed(ctx context.Context, f source.File) ([]byte, error) {
	r, err := source.OpenSequential(ctx, f)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

const LargeSize = 2*source.RangeSize + 1000 // bytes, of three parts

// BucketOf returns a bucket whose object x has a size, and the object. Tests share both, because
// the checksums of a large object take longer than reading it.
func BucketOf(size int) (*testserver.Bucket, []byte) {
	if sharedContents[size] == nil {
		sharedBuckets[size], sharedContents[size] = NewBucket(), Content("x", size)
		sharedBuckets[size].Put("x", sharedContents[size])
	}
	return sharedBuckets[size], sharedContents[size]
}

var sharedBuckets, sharedContents = map[int]*testserver.Bucket{}, map[int][]byte{}

// List returns the only file that a path stands for.
func List(t *testing.T, path string) source.File {
	t.Helper()
	files, err := source.List(t.Context(), path)
	if err != nil || len(files) != 1 {
		t.Fatalf("%s: %d files, %v", path, len(files), err)
	}
	return files[0]
}

// Unless refuses the requests that ok doesn't accept.
func Unless(status int, code string, ok func(*http.Request) bool) testserver.Fault {
	return testserver.If(func(r *http.Request) bool { return !ok(r) }, testserver.Status(status, code))
}

// DamageRequest flips a bit of a request's body.
func DamageRequest(r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	body[0] ^= 1
	r.Body = io.NopCloser(bytes.NewReader(body))
}
