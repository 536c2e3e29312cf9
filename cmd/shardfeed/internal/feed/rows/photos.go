package rows

import (
	"bytes"
	"encoding/json"
	"errors"
	"image"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/images/imagekind"
)

// A decodeSpec holds the parameters needed to decode a JPEG file later, with the same result as decoding it
// immediately. It is prepended to the file as a line of JSON. Python treats both as opaque, and sends them back when
// it needs the pixels.
type decodeSpec struct {
	Images        engine.Images
	Seed          uint64
	Epoch, Sample int
	Frame, Size   image.Point
}

// onePixelDecoder validates a JPEG file cheaply by decoding only its first pixel. The decoders still read all
// entropy-coded data, so they detect any corruption.
var onePixelDecoder = images.Decoder{
	Height: 1, Width: 1,
	Crop: func(_, _ int, _, _ image.Point) image.Rectangle { return image.Rect(0, 0, 1, 1) },
}

// A deferMode selects the JPEG files whose decoding is postponed until Python needs the pixels. Its string value
// identifies these images in the encoded row.
type deferMode string

const (
	deferNone deferMode = ""
	// deferValidated defers only files that pass validation, so that DecodeDeferredJPEG will succeed. Streams require
	// this, because a bad row changes their order.
	deferValidated deferMode = "photo"
	// deferUnchecked defers, without validation, every JPEG file that decodes to at least minDeferredBytes.
	deferUnchecked deferMode = "unchecked"
)

// minDeferredBytes is the decoded image size below which decoding immediately is cheaper than deferring.
const minDeferredBytes = 1 << 15

// canDefer reports whether e.deferMode allows decoding of the given JPEG file to be postponed. mode is the Pillow
// color mode of the output.
func (e *encoder) canDefer(d images.Decoder, file []byte, mode string) bool {
	if e.deferMode == deferUnchecked {
		return len(mode)*d.Width*d.Height >= minDeferredBytes
	}
	const progressive = "\xff\xc2" // a progressive JPEG takes as long to validate as to decode
	if e.deferMode == deferNone || !images.HasFastJPEG() || bytes.Contains(file, []byte(progressive)) {
		return false
	}
	size, err := d.Size(file)
	if err != nil {
		return false
	}
	if _, _, err := d.Part(size, e.epoch, e.sample()); err != nil {
		return false
	}
	return onePixelDecoder.Decode(make([]byte, 3), file, 0, 0) == nil
}

// tryDeferJPEG encodes an image as its JPEG file plus the parameters of d, so that it can be decoded later. It writes
// nothing and returns false if the image must be decoded now.
func (e *encoder) tryDeferJPEG(d images.Decoder, file []byte, mode string) bool {
	if e.followsImage(d.Column) {
		return false
	}
	if !isJPEG(file) || len(d.Augment) > 0 || !e.canDefer(d, file, mode) {
		return false
	}
	options, named := e.cfg.Images.Columns[d.Column]
	if !named {
		options = e.cfg.Images
	}
	options.Columns = nil
	options.Type = batch.Uint8 // the zero Type has no JSON representation
	line, err := json.Marshal(decodeSpec{options, e.cfg.Seed, e.epoch, e.sample(), d.Frame, image.Pt(d.Width, d.Height)})
	if err != nil {
		return false
	}
	line = append(line, '\n')
	attachment := e.beginAttachment(string(e.deferMode), len(line)+len(file))
	copy(attachment, line)
	copy(attachment[len(line):], file)
	e.writeString(mode)
	e.writeIntTuple(d.Width, d.Height)
	e.endObject()
	return true
}

// followsImage reports whether column may take its geometry from another column's options, which a decodeSpec lacks.
func (e *encoder) followsImage(column string) bool {
	_, hasOwnOptions := e.cfg.Images.Columns[column]
	return len(e.cfg.Images.Columns) > 0 && !hasOwnOptions && imagekind.NamesMask(column)
}

// DecodeDeferredJPEG decodes an image that Encode or RowsWithDeferredJPEGs left undecoded, and writes the pixels to
// dst. data contains the decoding parameters, followed by the JPEG file.
func DecodeDeferredJPEG(dst, data []byte) error {
	line, file, _ := bytes.Cut(data, []byte("\n"))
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
