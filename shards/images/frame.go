package images

import (
	"fmt"
	"image"
)

// fine is the number of steps into which a pixel is divided for a part that was chosen in a
// Decoder.Frame. It is a power of two, so that sums of such steps are exact.
const fine = 256

// cropped returns the part that Crop chooses of an image, in fine steps.
func (d Decoder) cropped(size image.Point, epoch, sample int) (image.Rectangle, error) {
	frame := d.Frame
	if frame == (image.Point{}) {
		frame = size
	}
	part := d.Crop(epoch, sample, frame, image.Pt(d.Width, d.Height))
	if part.Empty() || !part.In(image.Rectangle{Max: frame}) {
		return scaled(part, fine), fmt.Errorf("images: Crop returned rectangle %v, "+
			"which is empty or out of bounds for a %d×%d image", part, frame.X, frame.Y)
	}
	size = size.Mul(fine)
	return image.Rect(
		part.Min.X*size.X/frame.X,
		part.Min.Y*size.Y/frame.Y,
		(part.Max.X*size.X+frame.X-1)/frame.X,
		(part.Max.Y*size.Y+frame.Y-1)/frame.Y,
	), nil
}

func scaled(r image.Rectangle, factor int) image.Rectangle {
	return image.Rectangle{r.Min.Mul(factor), r.Max.Mul(factor)}
}

// touched returns the pixels that a part in fine steps touches.
func touched(exact image.Rectangle) image.Rectangle {
	return image.Rectangle{exact.Min.Div(fine), exact.Max.Add(image.Pt(fine-1, fine-1)).Div(fine)}
}
