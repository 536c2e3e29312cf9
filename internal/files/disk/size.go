package disk

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// sizeUnits maps each unit, in upper case, to its number of bytes. Python's size_from_env has the same units.
var sizeUnits = map[string]float64{
	"": 1, "B": 1,
	"KB": 1e3, "MB": 1e6, "GB": 1e9, "TB": 1e12,
	"KIB": 1 << 10, "MIB": 1 << 20, "GIB": 1 << 30, "TIB": 1 << 40,
}

// ParseSize parses a size such as "500MB", "1.5tb" or "10GiB", and returns the number of bytes.
func ParseSize(text string) (int64, error) {
	digits := strings.TrimRight(text, "KMGTIBkmgtib ")
	n, err := strconv.ParseFloat(digits, 64)
	unit, known := sizeUnits[strings.ToUpper(strings.TrimSpace(text[len(digits):]))]
	isWellFormed := err == nil && known
	isInRange := n*unit >= 1 && n*unit <= math.MaxInt64/2 // false for NaN
	if !isWellFormed || !isInRange {
		return 0, fmt.Errorf("invalid size %q: must be a positive number with a unit, such as 500MB, 1.5TB or 10GiB", text)
	}
	return int64(n * unit), nil
}

// FormatSize formats a byte count as a human-readable string, such as "1.5 GB".
func FormatSize(bytes int64) string {
	n, units := float64(bytes), []string{"B", "KB", "MB", "GB", "TB", "PB", "EB"}
	for n >= 999.5 {
		n, units = n/1000, units[1:]
	}
	return fmt.Sprintf("%.3g %s", n, units[0])
}
