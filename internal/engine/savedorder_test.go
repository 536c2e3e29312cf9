package engine_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine"
)

func TestParseOrder(t *testing.T) {
	const (
		shape     = "accumulation/1(batches=3 ranks=2 epoch=9) over "
		selection = "keyed/1(5) over 5 of 9 rows"
		stream    = `stream/2 {"name":"left over course/1"}`
		damaged   = "accumulation/1(batches=x) over keyed/1(5)"
	)
	for text, want := range map[string]engine.SavedOrder{
		"keyed/1(5)":                 {Accumulation: 1, Optimizer: "keyed/1(5)"},
		shape + "keyed/1(5)":         {Accumulation: 3, Optimizer: "keyed/1(5)"},
		shape + selection:            {Accumulation: 3, Optimizer: selection, Data: " over 5 of 9 rows"},
		shape + stream:               {Accumulation: 3, Optimizer: stream, Recorded: true},
		"keyed/1(5) over course/1 {": {Accumulation: 1, Optimizer: "keyed/1(5) over course/1 {", Data: " over course/1 {", Recorded: true},
		damaged:                      {Accumulation: 1, Optimizer: damaged},
	} {
		if got := engine.ParseOrder(text); got != want {
			t.Errorf("ParseOrder(%q) = %+v, want %+v", text, got, want)
		}
	}
}
