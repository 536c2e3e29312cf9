package images

import (
	"bytes"
	"encoding/binary"
	"image"
)

// An orientation is a value of the EXIF orientation tag. 1 means upright, and 5 to 8 swap
// width and height.
type orientation int

func (o orientation) size(p image.Point) image.Point {
	if o > 4 {
		return image.Pt(p.Y, p.X)
	}
	return p
}

// storedPoint maps pixel p of the upright image to its position in the image as it is stored in the file, before
// orientation o is applied. size is the size of the stored image.
func (o orientation) storedPoint(p, size image.Point) image.Point {
	p = o.size(p)
	switch o {
	case 2, 3, 7, 8:
		p.X = size.X - 1 - p.X
	}
	switch o {
	case 3, 4, 6, 7:
		p.Y = size.Y - 1 - p.Y
	}
	return p
}

// storedRect maps rectangle r of the upright image to its position in the image as it is stored in the file, before
// orientation o is applied. size is the size of the stored image.
func (o orientation) storedRect(r image.Rectangle, size image.Point) image.Rectangle {
	one := image.Pt(1, 1)
	r = image.Rectangle{o.storedPoint(r.Min, size), o.storedPoint(r.Max.Sub(one), size)}.Canon()
	r.Max = r.Max.Add(one)
	return r
}

// storedTarget converts out, which describes the upright output image, into the equivalent resize of the image as it
// is stored in the file. Resizing before applying orientation o leaves fewer pixels to rotate.
func (o orientation) storedTarget(out target) target {
	if o <= 1 {
		return out
	}
	r := o.storedRect(image.Rect(0, 0, out.width, out.height).Add(out.offset), o.size(out.sizeAfterResize()))
	stored := target{
		width:         r.Dx(),
		height:        r.Dy(),
		scaledSize:    o.size(out.scaledSize),
		offset:        r.Min,
		interpolation: out.interpolation,
		mode:          out.mode,
		orientation:   o,
	}
	if !out.subpixelBox.Empty() {
		stored.subpixelBox = o.storedRect(out.subpixelBox, o.size(roundOutToPixels(out.subpixelBox).Size().Mul(subpixels)))
	}
	return stored
}

// applyOrientation rotates or mirrors an already resized image according to in.orientation, and writes it to dst in
// the format described by out. in describes the input pixels, and must be the result of storedTarget(out).
func (s *scaler) applyOrientation(dst, pixels []byte, in, out target) {
	n := out.mode.channels()
	at := func(x, y int) int {
		p := in.orientation.storedPoint(image.Pt(x, y), image.Pt(in.width, in.height))
		return n * (p.Y*in.width + p.X)
	}
	out.scaledSize, out.offset = image.Point{}, image.Point{}
	out.subpixelBox = image.Rectangle{}
	s.scale(dst, func(line []byte, x, y int) []byte {
		from, step := at(x, y), at(x+1, y)-at(x, y)
		for i := 0; i < len(line); i += 4 {
			copy(line[i:i+n], pixels[from:])
			from += step
		}
		return line
	}, image.Rect(0, 0, out.width, out.height), 1, out)
}

const (
	exifPrefix     = "Exif\x00\x00"
	tagOrientation = 0x112
)

// jpegEXIF returns the EXIF data of a JPEG file, or nil if there is none.
func jpegEXIF(file []byte) []byte {
	for at := 2; at+4 <= len(file) && file[at] == 0xff && file[at+1] != 0xda; {
		end := at + 2 + int(binary.BigEndian.Uint16(file[at+2:]))
		if end > len(file) {
			break
		}
		if exif, ok := bytes.CutPrefix(file[at+4:max(end, at+4)], []byte(exifPrefix)); ok && file[at+1] == 0xe1 {
			return exif
		}
		at = end
	}
	return nil
}

// pngEXIF returns the EXIF data of a PNG file, or nil if there is none. The eXIf chunk may come after the pixel data.
func pngEXIF(file []byte) []byte {
	for chunks := file[8:]; len(chunks) >= 12; {
		size := uint64(binary.BigEndian.Uint32(chunks))
		if size+12 > uint64(len(chunks)) {
			break
		}
		if string(chunks[4:8]) == "eXIf" {
			return chunks[8:][:size]
		}
		chunks = chunks[size+12:]
	}
	return nil
}

// parseOrientation returns the orientation stored in the EXIF data, or 1 (upright) if it is missing or invalid.
func parseOrientation(exif []byte) orientation {
	if v := tiffTag(exif, tagOrientation); 1 <= v && v <= 8 {
		return orientation(v)
	}
	return 1
}
