package cli

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/internal/storage"
)

func TestProgressIsRateLimitedWhenStderrIsRedirected(t *testing.T) {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	defer func(old *os.File) { os.Stderr = old }(os.Stderr)
	os.Stderr = log
	synctest.Test(t, func(t *testing.T) {
		var opts storage.Options
		ShowProgress(new(cobra.Command), &opts)()
		for _, seconds := range []int64{5, 5, 50} {
			for s := range seconds {
				opts.Stalled(storage.Progress{Source: "s3://b/x", Bytes: s * 2e6, TotalBytes: 2e8, Elapsed: time.Duration(s) * time.Second}, s == seconds-1)
				time.Sleep(time.Second) // on synctest's fake clock
			}
		}
	})
	const want = "shardfeed: waiting for data: 20 MB of 200 MB, 2 MB/s, 1m30s left, s3://b/x\n" +
		"shardfeed: waiting for data: 80 MB of 200 MB, 2 MB/s, 1m0s left, s3://b/x\n"
	if got, _ := os.ReadFile(log.Name()); string(got) != want {
		t.Errorf("log = %q, want %q", got, want)
	}
}
