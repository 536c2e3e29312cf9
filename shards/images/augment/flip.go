package augment

import (
	"cmp"

	"github.com/shardfeed/shardfeed/internal/images/canvas"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

// RandomHorizontalFlip flips the image horizontally with probability P.
type RandomHorizontalFlip struct {
	P  *float64 // the probability, 0.5 by default
	V2 bool
}

func (o RandomHorizontalFlip) check(s *imageInfo) error {
	return cmp.Or(s.requireNotErased(), checkProbability(o.P))
}

func (o RandomHorizontalFlip) apply(c *canvas.Canvas) error {
	if randomBool(c, valueOr(o.P, 0.5)) {
		c.Mirror()
	}
	return nil
}

// RandomVerticalFlip flips the image vertically with probability P.
type RandomVerticalFlip struct {
	P  *float64 // the probability, 0.5 by default
	V2 bool
}

func (o RandomVerticalFlip) check(s *imageInfo) error {
	return cmp.Or(s.requireNotErased(), checkProbability(o.P))
}

func (o RandomVerticalFlip) apply(c *canvas.Canvas) error {
	if !randomBool(c, valueOr(o.P, 0.5)) {
		return nil
	}
	return c.Change(pixels.FlipVertically)
}
