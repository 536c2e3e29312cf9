package conformance_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
)

func TestCSVConformance(t *testing.T) {
	formattest.Run(t, csv.Format, formattest.RecordedCases(t, "csv/*")...)
	formattest.Run(t, csv.ByContent, formattest.Case{Files: []string{"a.txt", "n\tword\n1\ta\n2\tb\n", "b.txt", "n\tword\n2.5\tc\n"}, Want: "n=1|2|2.5 word=a|b|c", StreamTypes: map[string]string{"n": "float64"}})
}

func FuzzCSV(f *testing.F) { formattest.Fuzz(f, csv.Format, formattest.RecordedCases(f, "csv/*")...) }
