package conformance_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format/parquet"
	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
)

func TestParquetConformance(t *testing.T) {
	formattest.Run(t, parquet.Format, formattest.RecordedCases(t, "*.parquet")...)
}

func FuzzParquet(f *testing.F) {
	formattest.Fuzz(f, parquet.Format, formattest.RecordedCases(f, "*.parquet")...)
}
