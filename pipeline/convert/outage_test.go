package convert

import (
	"net/http"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestWriteAfterCheckWaitsOutAnOutage(t *testing.T) {
	long.Test(t)
	_, server, url := startFakeS3(t)
	table, _ := newSequenceTable(t, 4)
	opts := Options{Warn: func(string) {}}
	must(t, Check(url+"/", opts))
	// Four failures exceed the retry limit for a bucket that has never responded.
	server.SetFault(testserver.First(4, testserver.Status(http.StatusInternalServerError, "InternalError")))
	_, err := Write(t.Context(), table, url, opts)
	must(t, err)
}
