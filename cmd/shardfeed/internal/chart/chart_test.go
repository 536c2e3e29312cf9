package chart

import (
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestAxisTickLabels(t *testing.T) {
	for _, c := range []struct {
		ticks     func(low, high float64) []Tick
		low, high float64
		want      string
	}{
		{linearTicks, 0, 938, "0 200 400 600 800"},
		{linearTicks, 0, 3000, "0 1000 2000 3000"},
		{linearTicks, 96.98, 97.83, "97.0 97.2 97.4 97.6 97.8"},
		{linearTicks, 0, 17.7, "0 5 10 15"},
		{linearTicks, 0, 0.34, "0.0 0.1 0.2 0.3"},
		{linearTicks, 0, 2e6, "0 500k 1M 1.5M 2M"},
		{logTicks, 0.03, 3, "0.05 0.1 0.2 0.5 1 2"},
		{logTicks, 0.0003, 3, "0.001 0.01 0.1 1"},
		{logTicks, 30, 3000, "50 100 200 500 1000 2000"},
	} {
		var labels []string
		for _, tick := range c.ticks(c.low, c.high) {
			labels = append(labels, tick.Label)
		}
		if got := strings.Join(labels, " "); got != c.want {
			t.Errorf("from %v to %v: got %s, want %s", c.low, c.high, got, c.want)
		}
	}
}

func TestFormatNumber(t *testing.T) {
	for v, want := range map[float64]string{0: "0", 0.0312: "0.0312", 7.25: "7.25", 999: "999", 999.7: "1000", 999700: "1M", 1302: "1302", 54321: "54.3k", 1.2e6: "1.2M", 1e9: "1G"} {
		if got := FormatNumber(v); got != want {
			t.Errorf("FormatNumber(%v) = %s, want %s", v, got, want)
		}
	}
}
