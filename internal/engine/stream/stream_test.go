package stream

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func filesWithSizes(sizes ...int64) (files []storage.StreamFile) {
	for i, size := range sizes {
		files = append(files, storage.StreamFile{Name: fmt.Sprint(i), Bytes: size})
	}
	return files
}

func TestChooseLanes(t *testing.T) {
	equal := func(n int) []storage.StreamFile { return filesWithSizes(slices.Repeat([]int64{100}, n)...) }
	for _, c := range []struct {
		files       []storage.StreamFile
		slots, want int
	}{
		{equal(10_000), 512, 64},
		{equal(10_000), 96, 48},
		{equal(10_000), 6, 6},
		{equal(1000), 67, 64},
		{equal(8), 6, 2},
		{equal(5), 6, 5},
		{equal(1), 8, 1},
		{filesWithSizes(100, 100, 1), 12, 2},
		{filesWithSizes(1000, 1, 1, 1), 4, 1},
		{filesWithSizes(0, 0), 2, 2},
	} {
		if got := ChooseLanes(c.files, c.slots, 64); got != c.want {
			t.Errorf("%d files get %d lanes for %d slots, want %d", len(c.files), got, c.slots, c.want)
		}
	}
}

func TestGroupFilesIgnoresListingOrder(t *testing.T) {
	files := filesWithSizes(5, 5, 5, 9, 1, 5, 5)
	want := groupFiles(Order{Seed: 3, Lanes: 3, Files: files}, 3)
	slices.Reverse(files)
	if got := groupFiles(Order{Seed: 3, Lanes: 3, Files: files}, 3); !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("groupFiles of the reversed listing = %v, want %v", got, want)
	}
}

func TestOnlyLongStallsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got []string
		s := &stallReporter{report: func(p storage.Progress, over bool) { got = append(got, fmt.Sprint(p.Elapsed, p.Rows, over)) }}
		for _, wait := range []time.Duration{900 * time.Millisecond, 2500 * time.Millisecond} {
			s.begin()
			s.rows.Add(7)
			<-time.After(wait)
			s.end()
		}
		if want := []string{"1s 7 false", "2s 7 false", "2.5s 7 true"}; !slices.Equal(got, want) {
			t.Errorf("the reports are %q, want %q", got, want)
		}
	})
}
