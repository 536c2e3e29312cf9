package sourcetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// SectionOf wraps b in an io.SectionReader, as source.Create and source.Replace require.
func SectionOf(b []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b)))
}

// Putter returns a function that creates or replaces an object under root.
func Putter(t *testing.T, root string) func(name string, content []byte) {
	ctx := retryingContext(t)
	return func(name string, content []byte) {
		t.Helper()
		err := source.Create(ctx, root+name, SectionOf(content))
		if errors.Is(err, fs.ErrExist) {
			err = source.Replace(ctx, List(t, root+name), SectionOf(content))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// retryingContext returns a context in which requests are retried through an outage, even if the host has never
// responded.
func retryingContext(t *testing.T) context.Context {
	return source.WithTimeout(t.Context(), remote.DefaultTimeout)
}

// FailEveryThird returns a fault that fails or corrupts every third response. isListing identifies listing requests.
func FailEveryThird(isListing func(*http.Request) bool) testserver.Fault {
	busy, broken := testserver.Status(503, "SlowDown"), testserver.Status(500, "InternalError")
	return func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		// repeated identical corruption looks like a stale checksum
		faults := []testserver.Fault{broken, testserver.Cut(10), busy, testserver.Damage(i / 12 % 3)}
		switch {
		case (i+1)%3 != 0:
			return w
		case r.Method != http.MethodGet && r.Method != http.MethodHead:
			faults = []testserver.Fault{broken, testserver.DropResponse(), busy}
		case r.Header.Get("Range") != "" || isListing(r) || strings.HasPrefix(r.URL.Path, "/typo"):
			faults = faults[:3] // corruption is undetectable in ranges, listings and errors
		}
		return faults[(i+1)/3%len(faults)](i, w, r)
	}
}

// TestWrites runs the write conformance tests under root, which ends in a slash. Callers should first lower
// remote.Network.UploadPartSize to the smallest size that the object store accepts.
func TestWrites(t *testing.T, root string) {
	root += "written/"
	ctx := retryingContext(t)
	checkObject := func(name string, want []byte) source.File {
		t.Helper()
		got, f, err := source.Get(ctx, root+name)
		contentMatches := err == nil && bytes.Equal(got, want)
		metadataMatches := f.Name == root+name && f.Size == int64(len(want)) && f.Tag != ""
		if !contentMatches || !metadataMatches {
			t.Fatalf("%s: %+v, want %d other bytes: %v", name, f, len(want), err)
		}
		return f
	}
	if files, err := source.Objects(ctx, root); err != nil || len(files) > 0 {
		t.Fatalf("an empty prefix has %v: %v", files, err)
	}
	sizes := map[string]int{"empty": 0, ".hidden/_0": 1, "a b%41#?+&=é<*[{'\".bin": 100, "parts": int(remote.Network.UploadPartSize) + 1}
	var files []source.File
	for name, size := range sizes {
		if _, _, err := source.Get(ctx, root+name); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), root+name) {
			t.Errorf("a missing object: %v", err)
		}
		first, second := Content("first", size), Content("second", size+1)
		if err := source.Create(ctx, root+name, SectionOf(first)); err != nil {
			t.Fatal(err)
		}
		if err := source.Create(ctx, root+name, SectionOf(second)); !errors.Is(err, fs.ErrExist) || !strings.Contains(err.Error(), root+name) {
			t.Errorf("%s is created again: %v", name, err)
		}
		old := checkObject(name, first)
		if err := source.Replace(ctx, old, SectionOf(second)); err != nil {
			t.Fatal(err)
		}
		if err := source.Replace(ctx, old, SectionOf(first)); !errors.Is(err, fs.ErrExist) {
			t.Errorf("%s is replaced after a change: %v", name, err)
		}
		files = append(files, checkObject(name, second))
	}
	slices.SortFunc(files, func(a, b source.File) int { return strings.Compare(a.Name, b.Name) })
	if got, err := source.Objects(ctx, root); err != nil || !slices.Equal(got, files) {
		t.Errorf("the objects are %+v, want %+v: %v", got, files, err)
	}
	if got, err := source.Objects(ctx, root+"a b%41#?+&"); err != nil || !slices.Equal(got, files[1:2]) {
		t.Errorf("the start of a name finds %+v: %v", got, err)
	}
	for _, f := range append(files, files[0]) {
		if err := source.Remove(ctx, f.Name); err != nil {
			t.Error(err)
		}
	}
	if err := source.Replace(ctx, files[0], SectionOf(nil)); !errors.Is(err, fs.ErrExist) {
		t.Errorf("a removed object is replaced: %v", err)
	}
	if got, err := source.Objects(ctx, root); err != nil || len(got) > 0 {
		t.Errorf("%+v remain: %v", got, err)
	}
	TestMissingBucket(t, root)
}

// TestRace checks that only one of several concurrent writers can create the object at url. It requires atomic
// conditional writes, which not all emulators provide.
func TestRace(t *testing.T, url string, size int) {
	errs := make([]error, 4)
	var writers sync.WaitGroup
	for i := range errs {
		writers.Go(func() { errs[i] = source.Create(retryingContext(t), url, SectionOf(Content(fmt.Sprint(i), size))) })
	}
	writers.Wait()
	got, _, err := source.Get(retryingContext(t), url)
	if err != nil {
		t.Fatal(err)
	}
	for i, err := range errs {
		won := bytes.Equal(got, Content(fmt.Sprint(i), size))
		wantErr := fs.ErrExist
		if won {
			wantErr = nil
		}
		if !errors.Is(err, wantErr) {
			t.Errorf("writer %d has won: %v, and gets %v", i, won, err)
		}
	}
}

// TestMissingBucket checks that a missing bucket doesn't look like a missing object.
func TestMissingBucket(t *testing.T, root string) {
	scheme, _, _ := strings.Cut(root, "://")
	url := scheme + "://typo/x"
	_, listErr := source.Objects(retryingContext(t), url)
	for _, err := range []error{listErr, source.Create(retryingContext(t), url, SectionOf(nil))} {
		hasClearMessage := err != nil && strings.Contains(err.Error(), url) && strings.Contains(err.Error(), "no such")
		if !hasClearMessage || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a missing bucket: %v", err)
		}
	}
}
