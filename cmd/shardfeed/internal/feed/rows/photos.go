package rows

import (
	"bytes"
	"encoding/json"
	"errors"
	"image"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards/images"
)

// A decodeSpec has all that DecodePhoto needs to make the pixels that the row would have had. It is attached as a
// line of JSON before the file. Python doesn't read either, and sends both back to get the pixels.
type decodeSpec struct {
	Images        pipeline.Images
	Seed          uint64
	Epoch, Sample int
	Frame, Size   image.Point
}

// firstPixel is a cheap check of a JPEG file. Even for one pixel, the decoders read the file's whole
// entropy-coded data, so they find any damage.
var firstPixel = images.Decoder{
	Height: 1, Width: 1,
	Crop: func(_, _ int, _, _ image.Point) image.Rectangle { return image.Rect(0, 0, 1, 1) },
}

// A deferral says which JPEG files stay undecoded. Its value is the kind of their object in a row.
type deferral string

const (
	noPhotos deferral = ""
	// intactPhotos are checked now, so DecodePhoto will succeed. A stream needs that, because a bad row changes its order.
	intactPhotos deferral = "photo"
	// uncheckedPhotos are all JPEG files with at least minUnchecked bytes of pixels.
	uncheckedPhotos deferral = "unchecked"
)

// minUnchecked is the size of the pixels, in bytes, below which decoding at once is cheaper than deferring.
const minUnchecked = 1 << 15

// mayDefer reports whether e.defers covers a JPEG file.
func (e *encoder) mayDefer(d images.Decoder, file []byte, mode string) bool {
	if e.defers == uncheckedPhotos {
		return len(mode)*d.Width*d.Height >= minUnchecked
	}
	const progressive = "\xff\xc2" // such a file takes as long to check as to decode
	if e.defers == noPhotos || !images.FastBaseline() || bytes.Contains(file, []byte(progressive)) {
		return false
	}
	size, err := d.Size(file)
	if err != nil {
		return false
	}
	if _, _, err := d.Part(size, e.epoch, e.sample()); err != nil {
		return false
	}
	return firstPixel.Decode(make([]byte, 3), file, 0, 0) == nil
}

// deferPhoto adds a decodeSpec and the file instead of the pixels that d would make. It returns false, and adds
// nothing, if the file must be decoded now.
func (e *encoder) deferPhoto(d images.Decoder, file []byte, mode string) bool {
	if !isJPEG(file) || len(d.Augment) > 0 || !e.mayDefer(d, file, mode) {
		return false
	}
	options, named := e.cfg.Images.Columns[d.Column]
	if !named {
		options = e.cfg.Images
	}
	options.Columns = nil
	options.Type = batch.Uint8 // JSON has no name for the default
	line, err := json.Marshal(decodeSpec{options, e.cfg.Seed, e.epoch, e.sample(), d.Frame, image.Pt(d.Width, d.Height)})
	if err != nil {
		return false
	}
	line = append(line, '\n')
	photo := e.attach(string(e.defers), len(line)+len(file))
	copy(photo, line)
	copy(photo[len(line):], file)
	e.text(mode)
	e.ints(d.Width, d.Height)
	e.endObject()
	return true
}

// DecodePhoto writes the pixels of a photo that Encode or RowsWithPhotos has deferred into dst.
func DecodePhoto(dst, photo []byte) error {
	line, file, _ := bytes.Cut(photo, []byte("\n"))
	var t decodeSpec
	if err := json.Unmarshal(line, &t); err != nil {
		return errors.Join(errors.New("feed: internal error: malformed image decoding parameters"), err)
	}
	d, err := t.Images.Decoder(t.Seed)
	if err != nil {
		return err
	}
	d.Frame = t.Frame
	d.Width, d.Height = t.Size.X, t.Size.Y
	return d.Decode(dst, file, t.Epoch, t.Sample)
}
