package compare

import (
	"context"
	"io"
	"strings"
	"testing"
)

// A directory that isn't writable is reported before training.
func TestCompareChecksItsDirectory(t *testing.T) {
	c := Comparison{Entries: []Entry{{1, false}}, Out: "/proc", Train: func(context.Context, Entry, io.Writer) error {
		t.Error("it trains")
		return nil
	}}
	if err := c.Run(t.Context(), io.Discard); err == nil || !strings.Contains(err.Error(), "--out: ") || !strings.Contains(err.Error(), "/proc") {
		t.Errorf("%v", err)
	}
}
