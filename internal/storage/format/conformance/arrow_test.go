package conformance_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
)

func TestArrowConformance(t *testing.T) {
	formattest.Run(t, arrow.Format, formattest.RecordedCases(t, "*.arrow", "*.feather")...)
}

func FuzzArrow(f *testing.F) {
	formattest.Fuzz(f, arrow.Format, formattest.RecordedCases(f, "*.arrow", "*.feather")...)
}
