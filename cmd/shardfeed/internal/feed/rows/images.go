package rows

import (
	"bytes"
	"errors"
	"image"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/images/imagekind"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// maxPixels is the pixel count above which an image that is not resized is sent to Python undecoded. A batch of large
// decoded images would take gigabytes. Python's image_decoding.py uses the same limit.
const maxPixels = 1 << 20

func isJPEG(file []byte) bool { return bytes.HasPrefix(file, []byte("\xff\xd8")) }

func isPNG(file []byte) bool { return bytes.HasPrefix(file, []byte("\x89PNG")) }

// has8Bits reports whether file is a JPEG, or a PNG with at most 8 bits per channel.
func has8Bits(file []byte) bool {
	return isJPEG(file) || isPNG(file) && len(file) > 24 && file[24] <= 8
}

func isTIFF(file []byte) bool {
	return bytes.HasPrefix(file, []byte("II")) || bytes.HasPrefix(file, []byte("MM"))
}

// wouldClip reports whether file has values that a conversion to 8-bit RGB would clip.
func wouldClip(file []byte) bool {
	if has8Bits(file) || !imagekind.IsGray16(file) {
		return false
	}
	return errors.Is(onePixelDecoder.Decode(make([]byte, 3), file, 0, 0), imagekind.ErrWouldClip)
}

// initDecoders creates the per-column image decoders, and finds the columns that may contain masks.
func (r *Reader) initDecoders(columns []storage.Column) (err error) {
	r.decoders, err = r.cfg.Images.Decoders(r.cfg.Seed, columns)
	r.namedMasks = map[string]bool{}
	for name, d := range r.decoders {
		r.namedMasks[name] = d.Mode == "" && imagekind.NamesMask(name)
	}
	return err
}

// unwrapNamed returns the tag and body of the encoded value v. If v is a value.Named, which attaches a file name to
// an image, it returns those of the wrapped value.
func unwrapNamed(v []byte) (value.Tag, []byte) {
	tag, body, _, _ := value.Next(v) // a malformed value has no tag
	if tag == value.Named {
		return unwrapNamed(body)
	}
	return tag, body
}

// writeImageOrValue encodes the column value v, applying the column's image options if v is an image or a mask.
func (e *encoder) writeImageOrValue(v []byte, path valuePath) error {
	e.decoder = e.decoders[path.column]
	options, hasOptions := e.cfg.Images.Columns[path.column]
	tag, file := unwrapNamed(v)
	isImage := tag == value.Image || tag == value.Photo || hasOptions && tag == value.Bytes
	if isImage {
		rgb := tag == value.Photo || isJPEG(file)
		if slices.Contains(e.undecodedColumns, path.column) && !e.isMask(file) {
			return e.writeUndecodedImage(file, path.column, rgb)
		}
		return e.writeImage(file, path.column, rgb)
	}
	if options.Mode == images.Labels && isArray(v) {
		return e.writeMask(v)
	}
	_, err := e.writeValue(v, path)
	return err
}

// isMask reports whether file, an image of the current column, is a segmentation mask although no mode says so.
func (e *encoder) isMask(file []byte) bool {
	return e.namedMasks[e.decoder.Column] && imagekind.HasOneChannel(file)
}

// keepLabels changes e.decoder so that it keeps the values of a mask. The mask becomes an array of labels if the
// options ask for arrays. Otherwise it keeps its color mode, and Pillow resizes it without interpolation.
func (e *encoder) keepLabels() {
	d := &e.decoder
	d.Interpolation, d.Augment = "", nil
	if d.Planar || d.Type.Size() > 1 {
		d.Mode, d.Planar, d.Mean, d.Std = images.Labels, false, nil, nil
		// As in batches, only the column's own type applies, and only if it can hold every class ID.
		if d.Type = e.cfg.Images.Columns[d.Column].Type; d.Type == batch.Float16 || d.Type == batch.BFloat16 {
			d.Type = batch.Int64
		}
	}
}

// pillowModes maps color modes to their Pillow names. The length of each name equals the number of channels.
var pillowModes = map[images.Mode]string{"": "RGB", images.RGB: "RGB", images.RGBA: "RGBA", images.Gray: "L"}

// writeImage encodes an image for Python, either as decoded pixels or as a file to be decoded later. If Pillow cannot
// represent the requested pixel format, the image is sent as an array. rgb specifies whether the image is converted
// to RGB by default, instead of keeping its color mode.
func (e *encoder) writeImage(file []byte, column string, rgb bool) error {
	if len(file) == 0 {
		if source := e.fileOf(column); strings.Contains(source, ".arrow") || strings.Contains(source, ".parquet") {
			return errors.New("the image data is empty; if this is a Hugging Face dataset that stores only image paths, " +
				"call save_to_disk to embed the images")
		}
		return errors.New("the image is empty; replace or remove it, or set skip_bad to let a Loader skip it")
	}
	e.decoder.Frame = e.frames.Of(e.decoder.Column, file)
	if e.isMask(file) {
		defer func(original images.Decoder) { e.decoder = original }(e.decoder) // the column may have more images
		e.keepLabels()
		rgb = rgb && e.decoder.Height == 0
	}
	d := e.decoder
	if d.Mode == images.Labels || d.Planar || d.Type.Size() > 1 {
		return e.writeImageArray(batch.Ragged(d.Column, [][]byte{file}))
	}
	if rgb && d.Mode == "" && wouldClip(file) {
		rgb = false
	}
	keepsMode := d.Mode == "" || d.Mode == images.RGB && isJPEG(file)
	isUnchanged := keepsMode && d.Height == 0 && d.Flip == nil && len(d.Augment) == 0
	if isUnchanged {
		if e.Keep == KeepSource && e.tryWriteOriginal(file, column, rgb) {
			return nil
		}
		if e.Keep == KeepFiles && !mayHaveOtherMode(file) {
			copy(e.beginAttachment("remembered", len(file)), file)
			e.writeBool(rgb)
			defer e.endObject()
		}
	}
	if !rgb && d.Mode == "" {
		return e.writeImageFile(file, column, false)
	}
	defer e.recordDecodeTime(time.Now())
	mode := pillowModes[d.Mode]
	if d.Height == 0 {
		size, err := d.Size(file)
		if err != nil && !isJPEG(file) && !isPNG(file) {
			return e.writeRejectedImage(file, column, mode, err)
		} else if err != nil {
			return err
		}
		if size.X*size.Y > maxPixels && mode == "RGB" && has8Bits(file) { // Pillow would silently clip higher bit depths
			return e.writeImageFile(file, column, true)
		}
		d.Width, d.Height = size.X, size.Y
	}
	if isUnchanged && images.LacksLibrary(file) { // use Pillow, as transforms in shardfeed.write do
		copy(e.beginAttachment("jpeg", len(file)), file)
		e.writeString(e.describeLocation(column))
		e.endObject()
		return nil
	}
	if e.tryDeferJPEG(d, file, mode) {
		return nil
	}
	begin, attached := len(e.pickle), len(e.attachments)
	pixels := e.beginAttachment("pixels", len(mode)*d.Width*d.Height)
	e.writeString(mode)
	e.writeIntTuple(d.Width, d.Height)
	e.endObject()
	err := d.Decode(pixels, file, e.epoch, e.sample())
	if err == nil {
		return nil
	}
	e.pickle, e.attachments = e.pickle[:begin], e.attachments[:attached]
	return e.writeRejectedImage(file, column, mode, err)
}

// mayHaveOtherMode reports whether Python may decode file in its own mode, or leave it as bytes, even in a column that
// is converted to RGB. This is the case for the files with more than 8 bits that Go cannot read.
func mayHaveOtherMode(file []byte) bool {
	if !isTIFF(file) && !bytes.HasPrefix(file, []byte("P5")) {
		return false
	}
	_, err := images.Decoder{}.Size(file)
	return err != nil
}

// writeRejectedImage encodes an image file that Go failed to decode, together with decodeErr. Python tries Pillow,
// and otherwise raises the error; see decode_rejected_image. If falling back to Pillow is not
// possible, writeRejectedImage returns decodeErr.
func (e *encoder) writeRejectedImage(file []byte, column, mode string, decodeErr error) error {
	mayClip := isPNG(file) && !has8Bits(file) || errors.Is(decodeErr, imagekind.ErrWouldClip)
	isMachineFault := errors.Is(decodeErr, fault.ErrNoLibrary) || errors.Is(decodeErr, memory.ErrInsufficient)
	if mayClip || len(e.decoder.Augment) > 0 || isMachineFault {
		return decodeErr
	}
	if e.beginImageFile("rejected", file, column, mode == "RGB") != nil {
		return decodeErr
	}
	e.writeString(mode)
	e.writeBool(e.decoder.Mode == "")
	e.writeString(strings.ToValidUTF8(decodeErr.Error(), "?"))
	e.endObject()
	return nil
}

// tryWriteOriginal encodes an image as its original file, which Python decodes only if the image is used. It writes
// nothing and returns false if Pillow would not decode the file the same way as Go.
func (e *encoder) tryWriteOriginal(file []byte, column string, rgb bool) bool {
	if rgb {
		if _, err := e.decoder.Size(file); err != nil || isPNG(file) && !has8Bits(file) { // Pillow would clip it
			return false
		}
	}
	if e.held != nil {
		e.beginObject("held")
		e.writeIntTuple(e.held.add(file))
	} else {
		copy(e.beginAttachment("original", len(file)), file)
	}
	e.writeString(e.describeLocation(column))
	e.writeBool(rgb)
	e.writeBool(e.cfg.SkipBad > 0) // Python must then detect corrupt files, so that they are skipped
	e.endObject()
	return true
}

func (e *encoder) recordDecodeTime(start time.Time) { e.decodeNanos.Add(int64(time.Since(start))) }

// beginAttachment reserves n bytes outside the pickle for binary data, and returns them for the caller to fill. It
// also begins an object of the given kind, with that byte range as its first argument. The caller must call
// endObject. If n bytes don't fit in memory, the result is empty, and writeRow fails.
func (e *encoder) beginAttachment(kind string, n int) []byte {
	begin := len(e.attachments)
	if grown, err := memory.Grow(e.attachments, n); err != nil {
		e.memoryErr = err
	} else {
		e.attachments = grown[:begin+n]
	}
	e.beginObject(kind)
	e.writeIntTuple(begin, begin+n)
	return e.attachments[begin:]
}

// writeImageFile encodes an image as a file, with the parameters that Python needs to decode, crop and flip it using
// Pillow.
func (e *encoder) writeImageFile(file []byte, column string, rgb bool) error {
	if err := e.beginImageFile("file", file, column, rgb); err != nil {
		return err
	}
	e.endObject()
	return nil
}

// beginImageFile begins an object of the given kind, and writes the arguments of Python's image_from_file: the file,
// and its crop, flip and resize parameters. The caller must call endObject.
func (e *encoder) beginImageFile(kind string, file []byte, column string, rgb bool) (err error) {
	d, frame := e.decoder, e.decoder.Frame
	if d.Height > 0 && frame.X == 0 {
		if frame, err = e.cropReferenceSize(file); err != nil {
			return err
		}
	}
	part, flip, err := d.Part(frame, e.epoch, e.sample())
	if err != nil {
		return err
	}
	copy(e.beginAttachment(kind, len(file)), file)
	e.writeString(e.describeLocation(column))
	e.writeBool(rgb)
	e.writeBool(flip)
	e.writeIntTuple(frame.X, frame.Y)
	e.writeIntTuple(part.Min.X, part.Min.Y, part.Max.X, part.Max.Y)
	e.writeIntTuple(d.Width, d.Height)
	e.writeInt(int64(d.Resize))
	e.writeString(string(d.Interpolation))
	return nil
}

// cropReferenceSize returns the image size from which to compute the crop of file, when no crop is shared with other
// images. This is normally the size of the image itself. The size of the row's main image is used instead if the
// aspect ratios match, so that a mask with a different resolution stays aligned, or if Go cannot read the file's
// size.
func (e *encoder) cropReferenceSize(file []byte) (image.Point, error) {
	size, err := e.decoder.Size(file)
	mainSize := e.mainImageSize()
	skew := size.X*mainSize.Y - size.Y*mainSize.X // rounding may have changed each side by a pixel
	hasSameAspect := max(skew, -skew) < max(mainSize.X, mainSize.Y, size.X, size.Y)
	canUseMainSize := mainSize.X > 0 && (err != nil || hasSameAspect)
	isCropped := e.decoder.Crop != nil || e.decoder.Resize > 0
	if isCropped && canUseMainSize {
		return mainSize, nil
	}
	return size, err
}

// mainImageSize returns the dimensions of the first JPEG image in the current row, or of the largest image if there
// is no JPEG. It returns zero if the row has no images.
func (e *encoder) mainImageSize() (largest image.Point) {
	for _, c := range e.columns {
		tag, file := unwrapNamed(c.Row(e.rowIndex).Data)
		if tag != value.Image {
			continue
		}
		if size, err := e.decoder.Size(file); err == nil && isJPEG(file) {
			return size
		} else if err == nil && size.X*size.Y > largest.X*largest.Y {
			largest = size
		}
	}
	return largest
}
