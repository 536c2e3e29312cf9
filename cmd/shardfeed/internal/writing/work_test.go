package writing

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/shardfeed/shardfeed/internal/job/output"
)

// addedSteps is an attempt that only notes the steps that are added.
type addedSteps struct {
	output.Attempt
	dir   string
	steps []int
}

func (a *addedSteps) Dir(step int) string { return filepath.Join(a.dir, strconv.Itoa(step)) }

func (a *addedSteps) Add(step int, _ string, _ json.RawMessage) error {
	a.steps = append(a.steps, step)
	return nil
}

// Table 2 may be full before the failure of table 1 is noticed.
func TestNoTableIsRecordedAfterAGap(t *testing.T) {
	a := &addedSteps{dir: t.TempDir()}
	w := work{Attempt: a, inStore: true}
	first := w.keep(a.Dir(0), totals{Rows: 5, Used: 5}, nil)
	third := w.keep(a.Dir(2), totals{Rows: 5, Used: 5}, nil)
	if first != nil || third == nil || !slices.Equal(a.steps, []int{0}) {
		t.Errorf("the steps %v are recorded, with the errors %v and %v", a.steps, first, third)
	}
}
