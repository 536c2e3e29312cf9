package ipcfile

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

func TestFailedCacheCopyIsRetriedWithBackoff(t *testing.T) {
	needs.Unix(t, "a way to replace a memory mapping")
	original, duplicate := filepath.Join(t.TempDir(), "original"), filepath.Join(t.TempDir(), "copy")
	for name, content := range map[string]string{original: "mount", duplicate: "cache"} {
		if err := os.WriteFile(name, []byte(content), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	var file File
	if err := file.file.open(inflight.FromContext(t.Context()), original, nil); err != nil {
		t.Fatal(err)
	}
	defer file.file.Close()
	file.file.needsCopy.Store(true) // simulate a file on a bucket mount
	synctest.Test(t, func(t *testing.T) {
		attempts := 0
		failThreeTimes := func(context.Context, source.File) *os.File {
			if attempts++; attempts <= 3 {
				return nil
			}
			f, _ := os.Open(duplicate)
			return f
		}
		for i, step := range []struct {
			after    time.Duration
			attempts int
			content  string
		}{{0, 1, "mount"}, {0, 2, "mount"}, {0, 2, "mount"}, {time.Second, 3, "mount"}, {time.Second, 3, "mount"}, {time.Second, 4, "cache"}, {time.Hour, 4, "cache"}} {
			<-time.After(step.after)
			file.UseCopy(t.Context(), failThreeTimes)
			if content := string(file.file.Data); attempts != step.attempts || content != step.content {
				t.Fatalf("read %d comes from the %s after %d attempts, want the %s after %d", i, content, attempts, step.content, step.attempts)
			}
		}
	})
}
