package rows

import (
	"fmt"
	"time"

	"github.com/shardfeed/shardfeed/shards/images"
)

// undecoded adds an image as a file that Python passes on to an images.Recipe, which must turn it
// upright. The file decodes to the pixels that encoder.image would add. If there is no such file, or the
// pixels aren't RGB, undecoded calls encoder.image.
func (e *encoder) undecoded(file []byte, column string, rgb bool) error {
	d := e.decoder
	rgb = rgb || d.Mode == images.RGB
	size, err := d.Size(file)
	if err != nil || pillowModes[d.Mode] != "RGB" || d.Planar || d.Type.Size() > 1 {
		return e.image(file, column, rgb)
	}
	asStored := d.Height == 0 && d.Flip == nil
	byPillow := !rgb || d.Height == 0 && size.X*size.Y > maxPixels
	switch {
	case asStored && suitsRecipe(file, rgb):
		copy(e.attach("undecoded", len(file)), file)
		e.bool(rgb)
		e.bool(byPillow)
		e.endObject()
		return nil
	case asStored || byPillow:
		return e.image(file, column, rgb)
	}

	// The options crop or flip the image first. A PPM file is these pixels after a short header.
	defer e.addDecoding(time.Now())
	d.Frame = e.frames.Of(d.Column, file)
	if d.Height == 0 {
		d.Width, d.Height = size.X, size.Y
	}
	header := fmt.Sprintf("P6\n%d %d\n255\n", d.Width, d.Height)
	begin, attached := len(e.pickle), len(e.payload)
	ppm := e.attach("undecoded", len(header)+3*d.Width*d.Height)
	e.bool(true)
	e.bool(false)
	e.endObject()
	if d.Decode(ppm[copy(ppm, header):], file, e.epoch, e.sample()) == nil {
		return nil
	}
	e.pickle, e.payload = e.pickle[:begin], e.payload[:attached]
	return e.image(file, column, rgb) // Pillow may accept the file
}

// suitsRecipe returns false for PNG files that an images.Recipe would refuse, such as masks. Python would
// have to read their rows again. rgb says whether the row has the image as RGB in any case.
// It also returns false for JPEG files that encoder.image leaves to Pillow for lack of a library.
func suitsRecipe(file []byte, rgb bool) bool {
	const colorType, trueColor = 25, 2
	if !isPNG(file) {
		return !images.LacksLibrary(file)
	}
	return has8Bits(file) && (rgb || len(file) > colorType && file[colorType] == trueColor)
}
