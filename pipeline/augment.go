package pipeline

import (
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
)

func augments(d images.Decoder) bool { return len(d.Augment) > 0 }

func anyAugments(decoders map[string]images.Decoder) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(decoders)), augments)
}

// checkAugment refuses an Augment that has no effect, changes a mask, or moves an image away from
// the other columns of its row.
func (im Images) checkAugment(columns []shards.Column, decoders map[string]images.Decoder) error {
	sharedIsUsed := false
	for _, c := range columns {
		own, named := im.of(c.Name)
		if len(own.Augment) == 0 || !named && !mayHaveImages(c) {
			continue
		}
		if own.Encoded {
			return fault.Optionf("pipeline: column %q has Images.Augment, and Images.Encoded leaves it undecoded: leave out one", c.Name)
		}
		if !named && len(decoders) > 1 && isTargetImage(c.Name) {
			return fault.Optionf("pipeline: column %q looks like masks, which Images.Augment would change: give it its own options in Images.Columns, such as the mode labels", c.Name)
		}
		sharedIsUsed = sharedIsUsed || !named
		op := own.Augment.Geometric()
		if op == "" {
			continue
		}
		for _, other := range columns {
			_, decoded := decoders[other.Name]
			if other.Name != c.Name && (decoded || other.Kind == "image" || isSpatial(other)) {
				return fault.Optionf("pipeline: Images.Augment has %s, which moves the pixels of column %q, and column %q wouldn't follow: leave out that operation, or choose columns without %[3]q", op, c.Name, other.Name)
			}
		}
	}
	if len(im.Augment) > 0 && !sharedIsUsed {
		return fault.Optionf("pipeline: Images.Augment has no effect, since Images.Columns replaces it for all columns of images: set it there")
	}
	return nil
}
