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

// A ticket has all that decoding an image of a row depends on. It travels as a line of JSON before
// the file. Python passes both on unread.
type ticket struct {
	Images        pipeline.Images
	Seed          uint64
	Epoch, Sample int
	Frame, Size   image.Point
}

// firstPixel finds any damage in a JPEG file, since the decoders read all codes for any part.
var firstPixel = images.Decoder{
	Height: 1, Width: 1,
	Crop: func(_, _ int, _, _ image.Point) image.Rectangle { return image.Rect(0, 0, 1, 1) },
}

// deferPhoto adds a ticket in place of the pixels that d would make, and reports whether it has. It
// does so only if DecodePhoto will succeed, because a bad row changes the order of a stream.
func (e *encoder) deferPhoto(d images.Decoder, file []byte, mode string) bool {
	const progressive = "\xff\xc2" // such a file takes as long to check as to decode
	if !e.defers || !images.FastBaseline() || !isJPEG(file) || bytes.Contains(file, []byte(progressive)) || len(d.Augment) > 0 {
		return false
	}
	size, err := d.Size(file)
	if err != nil {
		return false
	}
	if _, _, err := d.Part(size, e.epoch, e.sample()); err != nil {
		return false
	}
	if firstPixel.Decode(make([]byte, 3), file, 0, 0) != nil {
		return false
	}
	options, named := e.cfg.Images.Columns[d.Column]
	if !named {
		options = e.cfg.Images
	}
	options.Columns = nil
	options.Type = batch.Uint8 // JSON has no name for the default
	line, err := json.Marshal(ticket{options, e.cfg.Seed, e.epoch, e.sample(), d.Frame, image.Pt(d.Width, d.Height)})
	if err != nil {
		return false
	}
	line = append(line, '\n')
	photo := e.attach("photo", len(line)+len(file))
	copy(photo, line)
	copy(photo[len(line):], file)
	e.text(mode)
	e.ints(d.Width, d.Height)
	e.endObject()
	return true
}

// DecodePhoto writes the pixels of a photo that Encode has deferred into dst.
func DecodePhoto(dst, photo []byte) error {
	line, file, _ := bytes.Cut(photo, []byte("\n"))
	var t ticket
	if err := json.Unmarshal(line, &t); err != nil {
		return errors.Join(errors.New("feed: the ticket of a photo is malformed"), err)
	}
	d, err := t.Images.Decoder(t.Seed)
	if err != nil {
		return err
	}
	d.Frame = t.Frame
	d.Width, d.Height = t.Size.X, t.Size.Y
	return d.Decode(dst, file, t.Epoch, t.Sample)
}
