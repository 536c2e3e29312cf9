package cache

import (
	"maps"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// respellFillText returns fills with the canonical text for each hashed column, so that a fill value such as False gets the
// code of the CSV cells that are written the same way.
func respellFillText(fills map[string]string, hashes format.Hashes) map[string]string {
	fills = maps.Clone(fills)
	for column, text := range fills {
		if hashes[column] > 0 {
			fills[column] = string(format.PointCells.Canonical([]byte(text)))
		}
	}
	return fills
}
