package format_test

import (
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// TestColumnString checks that similar column types are formatted differently, so that a type mismatch error never
// shows the same name for both types.
func TestColumnString(t *testing.T) {
	times := func(unit time.Duration, shape ...int) format.Column {
		c := format.NumberColumn("", batch.Int64, shape...)
		c.Unit = unit
		return c
	}
	bools := func(shape ...int) format.Column {
		c := format.NumberColumn("", batch.Uint8, shape...)
		c.Kind = ipcfile.Bool
		return c
	}
	labels := times(0)
	labels.Classes = []string{"a", "b"}
	for want, c := range map[string]format.Column{
		"int64":                         times(0),
		"int64 (times in milliseconds)": times(time.Millisecond),
		"int64 (times in microseconds)": times(time.Microsecond),
		"int64[2] (times in days)":      times(24*time.Hour, 2),
		"int64 (2 classes)":             labels,
		"bool":                          bools(),
		"bool[3]":                       bools(3),
	} {
		if got := c.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
