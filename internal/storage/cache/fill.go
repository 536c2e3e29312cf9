package cache

import (
	"context"
	"maps"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// NoteFillCorrection records a correction if ReadOptions gives a fill value another hash code than it had in v0.12.0.
func (o Options) NoteFillCorrection(ctx context.Context, f *format.Format) {
	if !maps.Equal(o.ReadOptions(f).FillText, o.Read.FillText) {
		format.NoteCorrection(ctx, "in a CSV column, fill values such as 12.0 and True now have the hash codes of 12 and true")
	}
}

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
