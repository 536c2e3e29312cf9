package disk_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

func TestParseSize(t *testing.T) {
	for text, want := range map[string]int64{
		"123": 123, "7B": 7, "7b": 7, "2KB": 2000, "1.5 MB": 1_500_000, "1e3KB": 1e6, "1.5TB ": 1.5e12,
		"10GB": 10e9, "10gb": 10e9, "10GiB": 10 << 30, "10gib": 10 << 30, "2KiB": 2048, "1.5 MiB": 3 << 19, "1TiB": 1 << 40,
	} {
		if got, err := disk.ParseSize(text); got != want || err != nil {
			t.Errorf("ParseSize(%q) = %d, %v, want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "GB", "0", "-1GB", "10G", "10Gi", "10iB", "10G B", "inf", "NaN", "1e9TiB"} {
		if got, err := disk.ParseSize(text); err == nil {
			t.Errorf("ParseSize(%q) = %d, want an error", text, got)
		}
	}
}
