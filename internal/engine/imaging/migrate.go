package imaging

import (
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file recognizes images that v0.12.0 decoded to other values, so that a run does not resume on them silently.

// hasCorrectedMaskRows reports whether v0.12.0 converted or interpolated a mask that is now recognized. It is for
// storage.Options.Whole, with which the masks were left intact under all other options.
func hasCorrectedMaskRows(cfg Config, columns []storage.Column, decoders map[string]images.Decoder) (bool, error) {
	for _, c := range columns {
		d, isDecoded := decoders[c.Name]
		wasAltered := d.Planar || d.Type.Size() > 1 || d.Interpolation != "" && interpolates(d)
		if isDecoded && wasAltered && mayBeLabels(c, d) {
			if isMask, err := cfg.HasOneChannel(c.Name); isMask || err != nil {
				return isMask, err
			}
		}
	}
	return false, nil
}
