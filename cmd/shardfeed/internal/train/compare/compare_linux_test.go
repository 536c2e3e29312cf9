package compare

import (
	"context"
	"io"
	"strings"
	"testing"
)

// An unwritable output directory is reported before training starts.
func TestCompareChecksItsDirectory(t *testing.T) {
	c := Comparison{Entries: []Entry{{1, false}}, Out: "/proc", Train: func(context.Context, Entry, io.Writer) error {
		t.Error("it trains")
		return nil
	}}
	if err := c.Run(t.Context(), io.Discard); err == nil || !strings.Contains(err.Error(), "--out: ") || !strings.Contains(err.Error(), "/proc") {
		t.Errorf("%v", err)
	}
}
