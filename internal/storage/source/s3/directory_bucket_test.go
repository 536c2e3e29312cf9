//go:build !nocloud

package s3_test

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// A directory bucket authenticates with sessions, lists only whole directories, and rejects Content-MD5.
func TestDirectoryBucketConformance(t *testing.T) {
	bucket := &testserver.Bucket{Name: "data--usw2-az1--x-s3", PageSize: 2}
	s := testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		sum, _ := remote.HashOf(crc32.NewIEEE(), sourcetest.SectionOf(body))
		query := r.URL.Query()
		isCompletion := r.Method == http.MethodPost && query.Has("uploadId")
		switch prefix := query.Get("prefix"); {
		case !strings.HasPrefix(r.URL.Path, "/"+bucket.Name):
		case query.Has("session"):
			fmt.Fprint(w, "<CreateSessionResult><Credentials><AccessKeyId>a</AccessKeyId><SecretAccessKey>b</SecretAccessKey>"+
				"<SessionToken>c</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration></Credentials></CreateSessionResult>")
			return
		case prefix != "" && !strings.HasSuffix(prefix, "/"):
			t.Errorf("the prefix %q is not a directory", prefix)
		case r.Header.Get("Content-MD5") != "", r.Method == http.MethodPut && r.Header.Get("X-Amz-Checksum-Crc32") != sum:
			t.Errorf("%s has the wrong checksum headers: %v", r.URL, r.Header)
		case query.Has("uploads") && r.Header.Get("X-Amz-Checksum-Algorithm") != "CRC32":
			t.Error("a multipart upload does not declare its checksum algorithm")
		case isCompletion && bytes.Count(body, []byte("<ChecksumCRC32>")) != bytes.Count(body, []byte("<Part>")):
			t.Errorf("a part has no checksum: %s", body)
		}
		bucket.ServeHTTP(w, r)
	}))
	sourcetest.Connect(t, s.URL, nil)
	remote.Network.UploadPartSize = 1 << 19
	root := "s3://" + bucket.Name + "/"
	sourcetest.TestBackend(t, root, true, bucket.Put)
	sourcetest.TestWrites(t, root)
}
