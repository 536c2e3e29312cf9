package images

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"image"
	"image/color"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images/canvas"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// validateAugment returns an error if d.Augment is invalid or conflicts with the other options.
func (d Decoder) validateAugment() error {
	switch {
	case len(d.Augment) == 0:
		return nil
	case d.Mode == Labels || d.Photo != "":
		return errors.New("images: Decoder.Augment cannot be applied to a mask; set it only for the image column")
	case d.Mode == RGBA || d.Type == batch.Uint16:
		return errors.New("images: Decoder.Augment requires 8-bit images without alpha; " +
			"use mode rgb or gray, with uint8 or a floating-point type")
	case d.AugmentRand == nil:
		return errors.New("images: Decoder.Augment requires a random number generator; set Decoder.AugmentRand")
	case d.Frame != image.Point{} && d.Augment.Geometric() != "":
		return fmt.Errorf("images: Decoder.Augment cannot contain %s when Decoder.Frame is set, "+
			"because moving pixels would misalign the image and its mask or other paired image; remove that operation", d.Augment.Geometric())
	}
	for op := range d.Augment.All() {
		switch op := op.(type) {
		case augment.ToBytes, augment.ToFloats, augment.Normalize:
			return fmt.Errorf("images: Decoder.Augment cannot contain %T; "+
				"use Decoder.Type, Decoder.Mean and Decoder.Std instead", op)
		case augment.RandomErasing:
			if op.Noise && !value.IsFloat(d.valueType()) {
				return errors.New("images: RandomErasing with noise requires a floating-point type; " +
					"set Decoder.Type to float32, float16 or bfloat16")
			}
		}
	}
	return d.validateAugmentedShape()
}

// validateAugmentedShape checks that the operations in d.Augment can be applied to a decoded image, and that they
// preserve its size and number of channels.
func (d Decoder) validateAugmentedShape() error {
	var prefix augment.List // placeholder operations that produce the shape of the decoded image
	if d.Mode == Gray {
		prefix = append(prefix, augment.Grayscale{})
	}
	if d.Height > 0 {
		prefix = append(prefix, augment.CenterCrop{Height: d.Height, Width: d.Width})
	}
	before, conversion, after := d.augmentStages()
	all := slices.Concat(prefix, before, conversion, after)
	if n, err := all.Supported(); n >= len(prefix)+len(before) && err != nil {
		return fmt.Errorf("images: RandomErasing must be the last operation in Decoder.Augment: %w", err)
	} else if err != nil {
		return fmt.Errorf("images: Decoder.Augment: %w", err)
	}
	switch shape := all.Shape(); {
	case shape.Channels != d.Mode.channels():
		return fmt.Errorf("images: Decoder.Augment produces %d channels, but Decoder.Mode requires %d; "+
			"set Grayscale.Channels to match", shape.Channels, d.Mode.channels())
	case shape.Height != d.Height || shape.Width != d.Width:
		return errAugmentResizes
	}
	return nil
}

var errAugmentResizes = errors.New("images: Decoder.Augment must not change the image size; " +
	"add a final crop or resize operation to restore the size")

// augmentStages splits d.Augment just before the first RandomErasing, which operates on tensors. It also returns the
// tensor conversion to run between the two lists: ToFloats or ToBytes, depending on d.Type.
func (d Decoder) augmentStages() (before, conversion, after augment.List) {
	conversion = augment.List{augment.ToBytes{}}
	if value.IsFloat(d.valueType()) {
		conversion = augment.List{augment.ToFloats{}}
	}
	for i := range d.Augment {
		for op := range d.Augment[i : i+1].All() {
			if _, erases := op.(augment.RandomErasing); erases {
				return d.Augment[:i], conversion, d.Augment[i:]
			}
		}
	}
	return d.Augment, conversion, nil
}

// augmentSeed returns the random seed for augmenting a sample. Crop and Flip may use the same random source, so the
// source's output is hashed, together with the column name, instead of being used directly.
func (d Decoder) augmentSeed(epoch, sample int) uint64 {
	column := fnv.New64a()
	column.Write([]byte(d.Column))
	r := d.AugmentRand(epoch, sample)
	return rand.NewPCG(r.Uint64()^column.Sum64(), r.Uint64()).Uint64()
}

// decodeAugmented decodes a region of image s to 8-bit pixels, applies d.Augment with the given random seed, and
// writes the result to dst.
func (d Decoder) decodeAugmented(dst []byte, s source, region image.Rectangle, out target, seed uint64) error {
	if value.IsFloat(out.typ) && isGray16(s) {
		return errors.New("images: Augment does not support 16-bit grayscale images; convert the image to 8 bits, or omit Augment")
	}
	w := recipeWorkerPool.Get().(*recipeWorker)
	defer w.release()
	byteTarget := out
	byteTarget.planar = false
	byteTarget.typ = batch.Uint8
	channels := out.mode.channels()
	w.unaugmented = ensureLen(w.unaugmented, channels*out.width*out.height+1) // expandPixels reads one extra byte
	if err := w.codec.decode(w.unaugmented[:len(w.unaugmented)-1], s, region, byteTarget); err != nil {
		return wrapDecodeError(err)
	}

	c := &w.canvas
	c.Reset(w, image.Pt(out.width, out.height), seed, false)
	c.Channels = channels
	expandPixels(c.Blank(), w.unaugmented, channels)
	before, conversion, after := d.augmentStages()
	for _, stage := range []augment.List{before, conversion, after} {
		if err := stage.Apply(c); err != nil {
			return wrapDecodeError(err)
		}
	}
	m, err := c.Pixels()
	if err != nil {
		return wrapDecodeError(err)
	}
	if m.Size() != image.Pt(out.width, out.height) {
		return errAugmentResizes
	}

	w.codec.lineWriter.begin(out)
	for y := range m.Height {
		w.codec.lineWriter.writeLine(dst, y, m.Line(y))
	}
	for _, p := range c.Patches() {
		writePatch(dst, p, out)
	}
	return nil
}

// isGray16 reports whether s is a 16-bit grayscale image.
func isGray16(s source) bool {
	if s.format == jpegFormat {
		return false
	}
	header, err := s.header(s.file)
	return err == nil && header.ColorModel == color.Gray16Model
}

// expandPixels copies the 1- or 3-channel pixels in src to m, which has 4 bytes per pixel. src must have one byte of
// padding after the last pixel.
func expandPixels(m *pixels.Image, src []byte, channels int) {
	dst := m.Pix
	if channels == 1 {
		for i, v := range src[:len(dst)/4] {
			binary.LittleEndian.PutUint32(dst[4*i:], uint32(v)*0x010101)
		}
		return
	}
	for ; len(dst) >= 16; dst, src = dst[16:], src[12:] { // unrolled to reduce bounds checks
		to, from := (*[16]byte)(dst), (*[13]byte)(src)
		*(*[4]byte)(to[0:]) = [4]byte(from[0:])
		*(*[4]byte)(to[4:]) = [4]byte(from[3:])
		*(*[4]byte)(to[8:]) = [4]byte(from[6:])
		*(*[4]byte)(to[12:]) = [4]byte(from[9:])
	}
	for ; len(dst) > 0; dst, src = dst[4:], src[3:] {
		copy(dst[:4], src)
	}
}

// writePatch overwrites the rectangle that RandomErasing chose, p.Box, with p.Values. dst is a floating-point image
// in the format described by out.
func writePatch(dst []byte, p canvas.Patch, out target) {
	channels, typ := out.mode.channels(), out.typ
	pixelStride, channelStride := channels, 1
	if out.planar {
		pixelStride, channelStride = 1, out.width*out.height
	}
	for channel := range channels {
		for y := range p.Box.Dy() {
			first := channel*channelStride + ((p.Box.Min.Y+y)*out.width+p.Box.Min.X)*pixelStride
			values := p.Line(channel, y)
			for x := range p.Box.Dx() {
				at, v := first+x*pixelStride, values[min(x, len(values)-1)]
				if typ == batch.Float32 { // avoids a function call
					binary.NativeEndian.PutUint32(dst[4*at:4*at+4], math.Float32bits(v))
				} else {
					putValue(dst, at, v, typ)
				}
			}
		}
	}
}
