package mds

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"image"
	"image/png"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// pilModes maps each Pillow image mode to the element type and shape of one pixel.
var pilModes = map[string]batch.Field{
	"1": {Type: batch.Uint8}, "L": {Type: batch.Uint8}, "P": {Type: batch.Uint8}, "LA": {Type: batch.Uint8, Shape: []int{2}},
	"RGB": {Type: batch.Uint8, Shape: []int{3}}, "RGBA": {Type: batch.Uint8, Shape: []int{4}}, "CMYK": {Type: batch.Uint8, Shape: []int{4}},
	"I;16": {Type: batch.Uint16}, "I": {Type: batch.Int32}, "F": {Type: batch.Float32},
}

// decodePIL decodes an image in the MDS "pil" encoding, and returns its pixels as a tensor along with its Pillow
// mode. data consists of three uint32 values (width, height and length of the mode string), the mode string, and the
// pixels.
func decodePIL(data []byte) (a batch.Column, mode string, err error) {
	if len(data) < 12 {
		return a, "", errSize
	}
	width := int(binary.LittleEndian.Uint32(data))
	height := int(binary.LittleEndian.Uint32(data[4:]))
	n := int(binary.LittleEndian.Uint32(data[8:]))
	data = data[12:]
	if n > len(data) {
		return a, "", errSize
	}
	mode, data = string(data[:n]), data[n:]
	pixel, ok := pilModes[mode]
	if !ok {
		return a, mode, fmt.Errorf("unsupported image mode %.20q; convert the image to RGB", mode)
	}
	if line := (width + 7) / 8; mode == "1" && line*height == len(data) { // one bit per pixel
		bits := data
		data = make([]byte, width*height)
		for i := range data {
			x, y := i%width, i/width
			data[i] = bits[y*line+x/8] >> (7 - x%8) & 1 * 255
		}
	}
	a.Type = pixel.Type
	a.Rows = 1
	a.Shape = append([]int{height, width}, pixel.Shape...)
	a, err = format.FromLittleEndian(a, data)
	return a, mode, err
}

// pilToPNG converts an image in the MDS "pil" encoding to a PNG file.
func pilToPNG(data []byte) (format.Image, error) {
	a, mode, err := decodePIL(data)
	if err != nil {
		return nil, err
	}
	var m image.Image
	switch size := image.Rect(0, 0, a.Shape[1], a.Shape[0]); mode {
	case "1", "L", "P": // MDS stores no palette
		m = &image.Gray{Pix: a.Data, Stride: size.Dx(), Rect: size}
	case "I;16":
		format.SwapBytes(a.Data, 2)
		m = &image.Gray16{Pix: a.Data, Stride: 2 * size.Dx(), Rect: size}
	case "CMYK":
		m = &image.CMYK{Pix: a.Data, Stride: 4 * size.Dx(), Rect: size}
	case "RGBA":
		m = &image.NRGBA{Pix: a.Data, Stride: 4 * size.Dx(), Rect: size}
	case "RGB", "LA":
		pix := make([]byte, 0, 4*size.Dx()*size.Dy())
		for p := range slices.Chunk(a.Data, a.Shape[2]) {
			if mode == "LA" {
				pix = append(pix, p[0], p[0], p[0], p[1])
			} else {
				pix = append(pix, p[0], p[1], p[2], 255)
			}
		}
		m = &image.NRGBA{Pix: pix, Stride: 4 * size.Dx(), Rect: size}
	default:
		return nil, fmt.Errorf("MDS images in Pillow mode %s are not supported in lists or with varying widths; "+
			"convert the images to RGB before you write the dataset", mode)
	}
	var file bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.NoCompression}).Encode(&file, m); err != nil {
		return nil, err
	}
	return reframePNG(file.Bytes())
}

// imageShapesDiffer reports whether the images in the named "pil" column differ in width or channel count, so that
// they cannot form a tensor column. It scans about the first 256 MiB of the dataset. It ignores errors, which are
// reported later when the rows are read.
func (s *shard) imageShapesDiffer(ctx context.Context, notes note.Sink, name string) bool {
	shards, differ := []*shard{s}, false
	index, err := s.file.Sibling(ctx, "index.json")
	if err == nil {
		shards, _ = readIndex(ctx, index)
	}
	var first []int // the shape of the first image
	for size := int64(0); len(shards) > 0 && size < 256*format.BlockBytes && !differ; shards = shards[1:] {
		next := shards[0]
		for _, file := range []string{next.Raw.Name, next.Zip.Name} {
			if next.file == nil && file != "" {
				next.file, _ = index.Sibling(ctx, file)
			}
		}
		if next.file == nil {
			break
		}
		size += next.Raw.Bytes
		_ = next.eachRow(ctx, notes, next.Samples, func(row []byte) error {
			return next.eachValue(row, func(c column, data []byte) error {
				if c.name != name {
					return nil
				}
				pixels, _, err := decodePIL(data)
				if first == nil {
					first = pixels.Shape
				}
				differ = err == nil && !slices.Equal(pixels.Shape[1:], first[1:])
				if differ {
					return errors.ErrUnsupported // ends the search
				}
				return err
			})
		})
	}
	return differ
}

// decodeImageList converts an MDS image list to a JSON array of base64-encoded image files. data consists of the
// image count and each image's size as uint32 values, followed by the images. If pil is set, the images are converted
// from the "pil" encoding to PNG.
func decodeImageList(data []byte, pil bool) (text format.JSON, err error) {
	if len(data) < 4 || int(binary.LittleEndian.Uint32(data)) > len(data)/4-1 {
		return nil, errSize
	}
	files := make([][]byte, binary.LittleEndian.Uint32(data))
	sizes, data := data[4:], data[4+4*len(files):]
	for i := range files {
		size := int(binary.LittleEndian.Uint32(sizes[4*i:]))
		if size > len(data) {
			return nil, errSize
		}
		files[i], data = data[:size], data[size:]
		if pil {
			if files[i], err = pilToPNG(files[i]); err != nil {
				return nil, err
			}
		}
	}
	return format.AppendJSON(nil, files)
}
