package suite

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"strings"
)

// Result is a measured value, with its baseline.
type Result struct {
	Workload     string  `json:"workload"` // workload name, or a description of the measured case
	Measure      string  `json:"measure"`
	Value        float64 `json:"value"`
	Unit         string  `json:"unit"`    // unit of Value and AgainstValue
	Against      string  `json:"against"` // the baseline, or "" if there is none
	AgainstValue float64 `json:"against_value"`
	// Ratio compares Value with AgainstValue, and higher is always better: 2
	// means twice the throughput, or half the value for a cost such as time.
	// 0 means that there is no baseline.
	Ratio  float64 `json:"ratio"`
	Allocs float64 `json:"allocs"` // Go heap allocations per batch, step or call
	// Spread is the variability of Ratio: half of the measured ratios lie
	// within Ratio·(1±Spread).
	Spread float64 `json:"spread,omitempty"`
}

func higherIsBetter(unit string) bool { return strings.HasSuffix(unit, "/s") }

// computeRatio sets r.Ratio from r.Value and r.AgainstValue, so that a higher ratio is always better.
func (r *Result) computeRatio() {
	switch {
	case r.Against == "" || r.Value == 0 || r.AgainstValue == 0:
		r.Ratio = 0
	case higherIsBetter(r.Unit):
		r.Ratio = r.Value / r.AgainstValue
	case strings.HasPrefix(r.Unit, "%"): // convert idle percentages to busy percentages
		r.Ratio = (100 - r.Value) / (100 - r.AgainstValue)
	default:
		r.Ratio = r.AgainstValue / r.Value
	}
}

// Read yields the results in r, which must contain one JSON object per line. It
// skips empty lines and lines that begin with #. At an invalid line, it yields
// an error and stops.
func Read(r io.Reader) iter.Seq2[Result, error] {
	return func(yield func(Result, error) bool) {
		lines := bufio.NewScanner(r)
		for n := 1; lines.Scan(); n++ {
			text := bytes.TrimSpace(lines.Bytes())
			if len(text) == 0 || text[0] == '#' {
				continue
			}
			var result Result
			if err := json.Unmarshal(text, &result); err != nil || result.Measure == "" {
				yield(Result{}, fmt.Errorf("bench: invalid result on line %d: "+
					"expected a JSON object with workload, measure and value fields, but got %.80q", n, text))
				return
			}
			if !yield(result, nil) {
				return
			}
		}
		if err := lines.Err(); err != nil {
			yield(Result{}, fmt.Errorf("bench: %w", err))
		}
	}
}
