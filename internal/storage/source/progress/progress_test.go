package progress

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestMonitorReportsProgressWithinFile checks that the number of bytes read from a slow file is reported
// periodically, both while a table is being opened and while a later read is waiting for data.
func TestMonitorReportsProgressWithinFile(t *testing.T) {
	name := filepath.Join(t.TempDir(), "a")
	if err := os.WriteFile(name, make([]byte, 4000), 0o666); err != nil {
		t.Fatal(err)
	}
	files, _ := source.List(t.Context(), name)
	slowly := func(ctx context.Context, _ int) error {
		in, err := source.OpenSequential(ctx, files[0])
		if err != nil {
			return err
		}
		for range 4 {
			io.CopyN(io.Discard, in, 1000)
			time.Sleep(1100 * time.Millisecond) // on synctest's fake clock
		}
		return in.Close()
	}
	synctest.Test(t, func(t *testing.T) {
		var opening, reading []int64 // remaining bytes in each report
		ends := 0
		ctx, m := NewMonitor(t.Context(), name, func(p Report) { opening = append(opening, p.TotalBytes-p.Bytes) }, func(p Report, over bool) {
			if over {
				ends++
			} else {
				reading = append(reading, p.TotalBytes-p.Bytes)
			}
		})
		if err := ForEach(ctx, 1, 1, nil, func(int) int64 { return 4000 }, slowly); err != nil {
			t.Fatal(err)
		}
		m.MarkOpened()
		StartWait(ctx)() // this wait is too short to be reported
		endWait := StartWait(ctx)
		ctx, end := StartTask(ctx, 4000)
		slowly(ctx, 0)
		end()
		endWait()
		time.Sleep(time.Minute)
		opening, reading = slices.Compact(opening), slices.Compact(reading)
		if want := []int64{3000, 2000, 1000, 0}; !slices.Equal(opening, want) || !slices.Equal(reading, want) || ends != 1 {
			t.Errorf("remaining bytes = %v while opening and %v while reading, with %d final reports; want %v for both, with 1",
				opening, reading, ends, want)
		}
	})
}
