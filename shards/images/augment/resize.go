package augment

import (
	"cmp"
	"errors"
	"fmt"
	"image"

	"github.com/shardfeed/shardfeed/internal/images/canvas"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

// RandomResizedCrop crops a random box, and resizes it to Height×Width.
type RandomResizedCrop struct {
	Height, Width int
	Scale         *Range        // the fraction of the image area to crop, 0.08 to 1 by default
	Ratio         *Range        // the aspect ratio (width/height) of the crop, 3/4 to 4/3 by default
	Interpolation Interpolation // Bilinear by default
	WidthFirst    bool          // see Resize.WidthFirst
	V2            bool
}

func (o RandomResizedCrop) check(s *imageInfo) error {
	return cmp.Or(
		checkResizing(s, o.Interpolation, o.V2),
		s.setSize(o.Height, o.Width),
		o.Scale.check("Scale", 0, maxArg),
		o.Ratio.check("Ratio", minPositiveArg, maxArg),
	)
}

func (o RandomResizedCrop) apply(c *canvas.Canvas) error {
	box, err := o.sampleBox(c)
	if err != nil {
		return err
	}
	c.Crop(box)
	return resize(c, image.Pt(o.Width, o.Height), o.Interpolation, o.WidthFirst)
}

func (o RandomResizedCrop) sampleBox(c *canvas.Canvas) (image.Rectangle, error) {
	imageSize := c.Size()
	ratio := valueOr(o.Ratio, Range{3. / 4, 4. / 3})
	size, ok, err := sampleBoxSize(c, valueOr(o.Scale, Range{0.08, 1}), ratio, func(size image.Point) bool {
		return 0 < size.X && size.X <= imageSize.X && 0 < size.Y && size.Y <= imageSize.Y
	})
	if err != nil {
		return image.Rectangle{}, err
	}
	if ok {
		return placeRandomly(c, size), nil
	}
	// Fall back to the largest centered box with an allowed aspect ratio.
	size = imageSize
	switch imageRatio := float64(imageSize.X) / float64(imageSize.Y); {
	case imageRatio < ratio[0]:
		size.Y = round(float64(imageSize.X) / ratio[0])
	case imageRatio > ratio[1]:
		size.X = round(float64(imageSize.Y) * ratio[1])
	}
	if size.X == 0 || size.Y == 0 {
		return image.Rectangle{}, fmt.Errorf("RandomResizedCrop: cannot crop a %d×%d image to an aspect ratio in the range %v",
			imageSize.X, imageSize.Y, ratio)
	}
	return boxAt(imageSize.Sub(size).Div(2), size), nil
}

// Resize scales the image. Set either Shorter, or Height and Width.
type Resize struct {
	Shorter       int // the length of the shorter side. The image keeps its aspect ratio.
	MaxSize       int // with Shorter, a limit for the longer side. 0 means no limit.
	Height, Width int
	Interpolation Interpolation // Bilinear by default
	// WidthFirst reproduces the rounding of Pillow before version 13, which always scales the width
	// before the height.
	WidthFirst bool
	V2         bool
}

func (o Resize) check(s *imageInfo) error {
	if err := checkResizing(s, o.Interpolation, o.V2); err != nil {
		return err
	}
	switch {
	case o.Shorter == 0 && o.MaxSize == 0:
		return s.setSize(o.Height, o.Width)
	case o.Height != 0 || o.Width != 0:
		return errors.New("the resize options Shorter and MaxSize cannot be combined with Height or Width")
	case o.MaxSize != 0 && o.MaxSize <= o.Shorter:
		return fmt.Errorf("invalid MaxSize %d: must be greater than Shorter (%d)", o.MaxSize, o.Shorter)
	}
	if err := checkWithin("Shorter", o.Shorter, 1, maxSide); err != nil || s.Width == 0 {
		return err
	}
	size := o.outputSize(image.Pt(s.Width, s.Height))
	return s.setSize(size.Y, size.X)
}

func (o Resize) apply(c *canvas.Canvas) error {
	return resize(c, o.outputSize(c.Size()), o.Interpolation, o.WidthFirst)
}

// outputSize returns the size that an image of size input is resized to.
func (o Resize) outputSize(input image.Point) image.Point {
	if o.Shorter == 0 {
		return image.Pt(o.Width, o.Height)
	}
	short := o.Shorter
	long := short * max(input.X, input.Y) / min(input.X, input.Y)
	if o.MaxSize != 0 && long > o.MaxSize {
		short = o.MaxSize * short / long
		long = o.MaxSize
	}
	if input.X <= input.Y {
		return image.Pt(short, long)
	}
	return image.Pt(long, short)
}

// checkResizing returns an error if this package cannot reproduce torchvision's resize for the image described by s.
//
// torchvision v1 resizes uint8 tensors in floating point, whereas v2 and this package use integer arithmetic. The
// differences are small, but later operations such as solarize can amplify them.
func checkResizing(s *imageInfo, i Interpolation, v2 bool) error {
	if s.Form == Bytes && i != Nearest && !v2 {
		return errors.New("torchvision v1's bilinear and bicubic resizing is only supported on Pillow images; " +
			"resize before converting to a tensor, or use transforms.v2")
	}
	return cmp.Or(s.require8Bit(), i.check())
}

func resize(c *canvas.Canvas, size image.Point, i Interpolation, widthFirst bool) error {
	if from := c.Size(); widthFirst && !c.Tensor && from.Y > 100*from.X {
		if err := c.Doubt("Pillow 12 releases differ in how they resize very narrow images"); err != nil {
			return err
		}
	}
	return c.Resize(size, i.filterOr(pixels.Bilinear), widthFirst)
}
