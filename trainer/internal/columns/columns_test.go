package columns

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// RejectNulls rejects a null that reads as 0, and accepts a null that was filled with another value. It must inspect
// the correct element when each row has several values.
func TestRejectNullsInWideRows(t *testing.T) {
	b := &batch.Batch{Step: batch.Step{Samples: []int{7, 8}}}
	b.SetNull("target", 1, batch.Null{Values: []bool{false, false, true}})

	err := RejectNulls(b, "target", []float64{1, 2, 3, 4, 5, 0}, 3)
	if err == nil || !strings.Contains(err.Error(), "null in sample 8") {
		t.Errorf("a null that counts as 0: %v", err)
	}
	if err := RejectNulls(b, "target", []float64{0, 0, 0, 0, 0, 6}, 3); err != nil {
		t.Errorf("a filled null among real zeros: %v", err)
	}
}
