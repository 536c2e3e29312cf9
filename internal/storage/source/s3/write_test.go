//go:build !nocloud

package s3_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/s3"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// isCommit reports whether r creates an object, either with a single PUT or by completing a multipart upload.
func isCommit(r *http.Request) bool {
	inParts := r.URL.Query().Has("uploadId")
	return r.Method == http.MethodPut && !inParts || r.Method == http.MethodPost && inParts
}

func isPut(r *http.Request) bool { return r.Method == http.MethodPut }

// faultOnFirstMatch returns a fault that applies f only to the first request for which match returns true.
func faultOnFirstMatch(match func(*http.Request) bool, f testserver.Fault) testserver.Fault {
	var used atomic.Bool
	return testserver.If(func(r *http.Request) bool { return match(r) && !used.Swap(true) }, f)
}

// runSingleAndMultipart runs test twice: with content that fits in a single PUT, and with content that needs a
// multipart upload. It fails if an unfinished upload remains.
func runSingleAndMultipart(t *testing.T, name string, test func(t *testing.T, s sourcetest.Store, want []byte)) {
	for _, size := range []int{100, 2500} {
		t.Run(fmt.Sprint(name, " ", size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := sourcetest.NewStore(t)
				remote.Network.UploadPartSize = 1000
				test(t, s, sourcetest.Content("x", size))
				if s.Uploads() > 0 {
					t.Error("a multipart upload was neither completed nor aborted")
				}
			})
		})
	}
}

func TestS3WriteRecoversFromTransientFaults(t *testing.T) {
	for name, c := range map[string]struct {
		match func(*http.Request) bool
		fault testserver.Fault
	}{
		"a lost answer":    {isCommit, testserver.DropResponse()},
		"a conflict":       {isCommit, testserver.Status(409, "ConditionalRequestConflict")},
		"a hanging part":   {isPut, testserver.Hang()},
		"a hanging commit": {isCommit, testserver.Hang()},
		"damage":           {isPut, testserver.Hook(func(_ http.ResponseWriter, r *http.Request) { sourcetest.CorruptRequest(r) })},
		"an error with status 200": {
			func(r *http.Request) bool { return isCommit(r) && !isPut(r) }, testserver.Status(200, "InternalError"),
		},
		"an empty answer with status 200": {
			func(r *http.Request) bool { return isCommit(r) && !isPut(r) },
			func(int, http.ResponseWriter, *http.Request) http.ResponseWriter { return nil },
		},
	} {
		runSingleAndMultipart(t, name, func(t *testing.T, s sourcetest.Store, want []byte) {
			s.SetFault(faultOnFirstMatch(c.match, c.fault))
			err := source.Create(t.Context(), "s3://bkt/x", sourcetest.SectionOf(want))
			if got, _ := s.Get("x"); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%d bytes are stored: %v", len(got), err)
			}
		})
	}
}

// If another writer creates the object after the existence check, Create must return fs.ErrExist and leave the object
// intact, even if the response to the first write attempt is lost.
func TestS3CreateDetectsConcurrentWriter(t *testing.T) {
	runSingleAndMultipart(t, "", func(t *testing.T, s sourcetest.Store, mine []byte) {
		theirs := sourcetest.Content("theirs", len(mine))
		s.SetFault(faultOnFirstMatch(isCommit, func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
			s.Put("x", theirs)
			return testserver.DropResponse()(i, w, r)
		}))
		err := source.Create(t.Context(), "s3://bkt/x", sourcetest.SectionOf(mine))
		if got, _ := s.Get("x"); !errors.Is(err, fs.ErrExist) || !bytes.Equal(got, theirs) {
			t.Errorf("Create returned %v, want fs.ErrExist and the other writer's object unchanged", err)
		}
	})
}

func TestS3WritesWithoutConditionalRequestSupport(t *testing.T) {
	for name, fault := range map[string]testserver.Fault{
		"ignored": testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
			r.Header.Del("If-Match")
			r.Header.Del("If-None-Match")
		}),
		"not implemented": sourcetest.RejectUnless(501, "NotImplemented", func(r *http.Request) bool {
			return r.Header.Get("If-Match")+r.Header.Get("If-None-Match") == ""
		}),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sourcetest.NewStore(t).SetFault(fault)
				remote.Network.UploadPartSize = 1000
				sourcetest.TestWrites(t, "s3://bkt/")
			})
		})
	}
}

// Writes must work under an access policy that is limited to a prefix, where S3 returns 403 instead of 404 for a
// missing object.
func TestS3WritesUnderPrefixPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sourcetest.NewStore(t)
		s.SetFault(sourcetest.RejectUnless(403, "AccessDenied", func(r *http.Request) bool {
			key, inBucket := strings.CutPrefix(r.URL.Path, "/bkt/")
			_, exists := s.Get(key)
			return exists || !inBucket || key == "" || r.Method != http.MethodGet && r.Method != http.MethodHead
		}))
		remote.Network.UploadPartSize = 1000
		sourcetest.TestWrites(t, "s3://bkt/")
	})
}

func TestS3RejectedWriteReportsCause(t *testing.T) {
	for says, prepare := range map[string]func(*testing.T, sourcetest.Store){
		"the credentials do not have write permission": func(_ *testing.T, s sourcetest.Store) { s.SetReadOnly(true) },
		"the object storage is full":                   func(_ *testing.T, s sourcetest.Store) { s.SetCapacity(99) },
		"over quota": func(_ *testing.T, s sourcetest.Store) {
			s.SetFault(testserver.If(isPut, testserver.Status(403, "QuotaExceeded")))
		},
		"the object storage is read-only":  func(_ *testing.T, s sourcetest.Store) { s.SetFault(testserver.Status(405, "MethodNotAllowed")) },
		"the credentials may have expired": func(_ *testing.T, s sourcetest.Store) { s.SetFault(testserver.Status(400, "ExpiredToken")) },
		"no credentials found": func(t *testing.T, s sourcetest.Store) {
			t.Setenv("AWS_ACCESS_KEY_ID", "")
			s.SetFault(testserver.Status(403, "AccessDenied"))
		},
	} {
		runSingleAndMultipart(t, says, func(t *testing.T, s sourcetest.Store, content []byte) {
			prepare(t, s)
			start := time.Now()
			err := source.Create(t.Context(), "s3://bkt/x", sourcetest.SectionOf(content))
			if err == nil || !strings.HasPrefix(err.Error(), "cannot write s3://bkt/x: ") || !strings.Contains(err.Error(), says) || len(s.Keys()) > 0 {
				t.Errorf("Create returned %v, want an error with the URL and %q, and no stored object", err, says)
			}
			if took := time.Since(start); took > 3*time.Second {
				t.Errorf("Create took %v, want at most 3s", took)
			}
		})
	}
}

func TestS3DetectsMissingBucketAfterTruncatedResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sourcetest.NewStore(t).SetFault(testserver.First(1, testserver.Cut(10)))
		sourcetest.TestMissingBucket(t, "s3://bkt/")
	})
}

func TestS3WriteHonorsContextDeadline(t *testing.T) {
	runSingleAndMultipart(t, "", func(t *testing.T, s sourcetest.Store, content []byte) {
		s.SetFault(testserver.If(isPut, testserver.Hang()))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := source.Create(ctx, "s3://bkt/x", sourcetest.SectionOf(content)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Create returned %v, want context.DeadlineExceeded", err)
		}
	})
}

func TestCreateFailsOnShortRead(t *testing.T) {
	runSingleAndMultipart(t, "", func(t *testing.T, s sourcetest.Store, content []byte) {
		short := io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content))+1)
		if err := source.Create(t.Context(), "s3://bkt/x", short); !errors.Is(err, io.ErrUnexpectedEOF) || len(s.Keys()) > 0 {
			t.Errorf("Create returned %v, want io.ErrUnexpectedEOF and no stored object", err)
		}
	})
}

// An upload must not time out as long as it makes progress.
func TestSlowUploadDoesNotTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sourcetest.NewStore(t)
		s.SetFault(testserver.If(isPut, testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
			var body bytes.Buffer
			for err := error(nil); err == nil; _, err = io.CopyN(&body, r.Body, 4*remote.MinProgressBytes) {
				time.Sleep(remote.Deadline / 4) // uses synctest's fake clock
			}
			r.Body = io.NopCloser(&body)
		})))
		if err := source.Create(t.Context(), "s3://bkt/x", sourcetest.SectionOf(sourcetest.Content("x", 1<<20))); err != nil || len(s.Requests("")) != 2 {
			t.Errorf("Create returned %v after requests %v, want nil after two requests", err, s.Requests(""))
		}
	})
}

func TestSplitParts(t *testing.T) {
	unit := remote.Network.UploadPartSize
	for _, size := range []int64{0, 1, unit, unit + 1, unit * s3.MaxS3Parts, unit*s3.MaxS3Parts + 1, 5 << 40} {
		parts, end := remote.SplitParts(io.NewSectionReader(nil, 0, size), s3.MaxS3Parts), int64(0)
		for i, p := range parts {
			if _, off, n := p.Outer(); off != end || i < len(parts)-1 && (n != parts[0].Size() || n%unit != 0) {
				t.Fatalf("%d bytes: part %d has %d at %d", size, i, n, off)
			}
			end += p.Size()
		}
		if end != size || len(parts) > s3.MaxS3Parts || size <= unit && len(parts) != 1 {
			t.Errorf("%d bytes: %d in %d parts", size, end, len(parts))
		}
	}
}
