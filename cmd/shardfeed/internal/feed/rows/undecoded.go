package rows

import (
	"fmt"
	"time"

	"github.com/shardfeed/shardfeed/internal/images"
)

// writeUndecodedImage encodes an image as a file, which Python later passes to a Go image transform (images.Recipe).
// The transform must apply the EXIF orientation, and then sees the same pixels that writeImage would produce. If that
// cannot be guaranteed, or the output is not RGB, it falls back to writeImage.
func (e *encoder) writeUndecodedImage(file []byte, column string, rgb bool) error {
	d := e.decoder
	rgb = rgb || d.Mode == images.RGB
	size, err := d.Size(file)
	isInterleavedRGB8 := pillowModes[d.Mode] == "RGB" && !d.Planar && d.Type.Size() <= 1
	if err != nil || !isInterleavedRGB8 {
		return e.writeImage(file, column, rgb)
	}
	asStored := d.Height == 0 && d.Flip == nil
	byPillow := !rgb || d.Height == 0 && size.X*size.Y > maxPixels
	switch {
	case asStored && isSupportedByRecipe(file, rgb):
		copy(e.beginAttachment("undecoded", len(file)), file)
		e.writeBool(rgb)
		e.writeBool(byPillow)
		e.endObject()
		return nil
	case asStored || byPillow:
		return e.writeImage(file, column, rgb)
	}

	// The options crop or flip the image, so decode it now and send it as a PPM file: a short header plus raw pixels.
	defer e.recordDecodeTime(time.Now())
	d.Frame = e.frames.Of(d.Column, file)
	if d.Height == 0 {
		d.Width, d.Height = size.X, size.Y
	}
	header := fmt.Sprintf("P6\n%d %d\n255\n", d.Width, d.Height)
	begin, attached := len(e.pickle), len(e.attachments)
	ppm := e.beginAttachment("undecoded", len(header)+3*d.Width*d.Height)
	e.writeBool(true)
	e.writeBool(false)
	e.endObject()
	if d.Decode(ppm[copy(ppm, header):], file, e.epoch, e.sample()) == nil {
		return nil
	}
	e.pickle, e.attachments = e.pickle[:begin], e.attachments[:attached]
	return e.writeImage(file, column, rgb) // Pillow may accept the file
}

// isSupportedByRecipe reports whether file can be sent undecoded to a Go image transform (images.Recipe). It returns
// false for PNG files that the transform would reject, such as masks, because Python would then have to read the row
// again. It also returns false for JPEG files that need a missing library. rgb specifies whether the image is
// converted to RGB regardless of its color type.
func isSupportedByRecipe(file []byte, rgb bool) bool {
	const colorType, trueColor = 25, 2
	if !isPNG(file) {
		return !images.LacksLibrary(file)
	}
	return has8Bits(file) && (rgb || len(file) > colorType && file[colorType] == trueColor)
}
