package engine

import "github.com/shardfeed/shardfeed/internal/engine/imaging"

// An ImageLookup converts a column's 8-bit pixels to the floats that Config.Images asks for.
type ImageLookup = imaging.Lookup

// PreferImageBytes leaves the conversion of images to floats to the caller, wherever a lookup gives the same floats.
// It returns the ImageLookup of each such column. Call it before reading a batch, and only without Config.Transform.
//
// Each batch's layout says whether such a column has the type Uint8, because a batch with a 16-bit image still has
// floats. Columns and cursors do not change.
func (p *Pipeline) PreferImageBytes() (map[string]*ImageLookup, error) {
	if p.images == nil {
		return nil, nil
	}
	return p.images.PreferBytes(p.cfg.imagingConfig(), p.reader.Columns)
}
