package writing

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/write/output"
)

// segmentRecorder is a fake output.Attempt that records the segment numbers passed to Add.
type segmentRecorder struct {
	output.Attempt
	dir      string
	segments []int
}

func (a *segmentRecorder) Dir(segment int) string { return filepath.Join(a.dir, strconv.Itoa(segment)) }

func (a *segmentRecorder) Add(segment int, _ string, _ json.RawMessage) error {
	a.segments = append(a.segments, segment)
	return nil
}

// Committing segment 2 fails if segment 1 was never committed. This can happen when segment 2 fills up before the
// failure of segment 1 is noticed.
func TestCommitRejectsSegmentAfterGap(t *testing.T) {
	a := &segmentRecorder{dir: t.TempDir()}
	w := tableCommitter{Attempt: a, isObjectStore: true}
	first := w.commit(a.Dir(0), totals{Rows: 5, Used: 5}, nil)
	third := w.commit(a.Dir(2), totals{Rows: 5, Used: 5}, nil)
	if first != nil || third == nil || !slices.Equal(a.segments, []int{0}) {
		t.Errorf("the segments %v are recorded, with the errors %v and %v", a.segments, first, third)
	}
}
