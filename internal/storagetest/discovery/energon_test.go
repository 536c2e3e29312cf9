package discovery_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

const (
	energonSplits = "split_parts: {train: [shards/a0.tar], val: [shards/a1.tar]}\n"
	energonError  = "Megatron Energon lists"
)

// energonFiles returns a dataset with one training and one validation archive, and a dataset without splits before it.
func energonFiles(t *testing.T) map[string]string {
	return map[string]string{
		"plain/shards/b0.tar":     encodeTar(t, "2.txt"),
		"plain/shards/b1.tar":     encodeTar(t, "3.txt"),
		"set/shards/a0.tar":       encodeTar(t, "0.txt"),
		"set/shards/a1.tar":       encodeTar(t, "1.txt"),
		"set/.nv-meta/split.yaml": energonSplits,
	}
}

// serveBucket puts files into a new bucket, and returns its server and URL.
func serveBucket(t *testing.T, files map[string]string) (*testserver.Server, string) {
	bucket := &testserver.Bucket{PageSize: 1000}
	server := testserver.StartS3(t, bucket)
	for name, text := range files {
		bucket.Put(name, []byte(text))
	}
	return server, "s3://" + bucket.Name
}

func TestEnergonSplitsAreFoundForAnyKindOfPath(t *testing.T) {
	_, bucket := serveBucket(t, energonFiles(t))
	for _, root := range append(storagetest.DiscoveryCase{Texts: energonFiles(t)}.CreateDatasets(t), bucket) {
		for _, path := range []string{"", "set", "set/shards", "set/shards/*.tar", "set/shards/a*.tar", "set/sh*/*.tar", "*/*/*.tar", "{plain,set}/shards/*.tar"} {
			checkOpen(t, root+"/"+path, energonError)
		}
		for _, path := range []string{"plain", "plain/shards/*.tar", "set/shards/a0*.tar", "set/shards/a{0,1}.tar"} {
			checkOpen(t, root+"/"+path, "")
		}
	}
}

func TestFailedLookupOfEnergonSplits(t *testing.T) {
	server, bucket := serveBucket(t, energonFiles(t))
	isLookup := func(r *http.Request) bool { return strings.Contains(r.URL.String(), ".nv-meta") }
	server.SetFault(testserver.If(isLookup, testserver.Status(http.StatusForbidden, "AccessDenied")))
	checkOpen(t, bucket+"/plain/shards/*.tar", "")
	server.SetFault(testserver.If(isLookup, testserver.Status(http.StatusServiceUnavailable, "SlowDown")))
	checkOpen(t, bucket+"/set/shards/*.tar", "split.yaml")
}

func TestEnergonSplitsAreRememberedDuringAnOutage(t *testing.T) {
	server, bucket := serveBucket(t, energonFiles(t))
	opts := storage.Options{Cache: t.TempDir(), Timeout: time.Millisecond, Warn: func(string) {}}
	for _, fault := range []testserver.Fault{nil, testserver.Status(http.StatusServiceUnavailable, "SlowDown")} {
		server.SetFault(fault)
		if n := storagetest.MustOpen(t, bucket+"/plain/shards/*.tar", opts).Len(); n != 2 {
			t.Errorf("the dataset without splits has %d rows, want 2", n)
		}
		if _, err := storage.List(bucket+"/set/shards/*.tar", opts); !strings.Contains(fmt.Sprint(err), energonError) {
			t.Errorf("got the error %v, want one about the splits", err)
		}
	}
}
