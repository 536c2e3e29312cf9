package storagetest

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// recordingServer is an HTTP file server that records which files are downloaded.
type recordingServer struct {
	*testserver.Server
	BaseURL string // base URL, with a trailing slash
}

// TakeDownloads returns the sorted names of the data files that were downloaded since the last call, and clears the
// request log.
func (s recordingServer) TakeDownloads() (names []string) {
	for _, r := range s.Requests("") {
		if r.Method == http.MethodGet && !strings.HasSuffix(r.Path, ".index") {
			names = append(names, r.Path[1:])
		}
	}
	s.Reset()
	slices.Sort(names)
	return slices.Compact(names)
}

// NewRecordingServer starts an HTTP server that serves the files in dir and records the requests.
func NewRecordingServer(t *testing.T, dir string) recordingServer {
	s := testserver.Dir(t, dir)
	return recordingServer{s, s.URL + "/"}
}
