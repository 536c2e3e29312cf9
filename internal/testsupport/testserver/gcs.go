package testserver

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
)

// StartGCS starts fake-gcs-server with an empty bucket, and returns gs://bucket. It sets
// STORAGE_EMULATOR_HOST, so the test can't be parallel. It skips the test if the program is missing.
func StartGCS(t testing.TB) string {
	program := lookPath(t, "fake-gcs-server", "go install github.com/fsouza/fake-gcs-server@v1.56.1")
	name, port := newBucketName(), fmt.Sprint(freeport.Port(t))
	addr := "127.0.0.1:" + port
	cmd := exec.Command(program, "-scheme", "http", "-host", "127.0.0.1", "-port", port, "-backend", "memory", "-log-level", "error")
	cmd.Env = []string{} // inherited variables could make it send events to Google
	runServer(t, cmd, addr)
	resp, err := http.Post("http://"+addr+"/storage/v1/b", "application/json", strings.NewReader(`{"name":"`+name+`"}`))
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("fake-gcs-server failed to create the bucket: %s", resp.Status)
	}
	t.Setenv("STORAGE_EMULATOR_HOST", "http://"+addr)
	return "gs://" + name
}
