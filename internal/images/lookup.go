package images

import (
	"context"
	"image"
	"image/color"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file lets a program convert 8-bit pixels to floats later, for example on a GPU, with the same result as the
// Decoder. The program looks the values up in a table, because its own arithmetic might round differently.

// LookupTable returns the 256 values of type d.Type that the bytes of the first channel become, followed by those of
// the other channels. It returns nil if d does not produce floats, or if a table cannot reproduce them.
func (d Decoder) LookupTable() []byte {
	if !value.IsFloat(d.valueType()) || d.Mode == Labels {
		return nil
	}
	if len(d.Augment) > 0 { // RandomErasing writes arbitrary floats
		return nil
	}
	out := target{width: 256, height: 1, mode: d.Mode, planar: true, typ: d.Type, mean: d.Mean, std: d.Std}
	for channel := range d.Mode.channels() {
		factor, addend := out.normCoefficients(channel, 255)
		if math.IsInf(float64(factor), 0) || math.IsInf(float64(addend), 0) {
			return nil // the result can be a NaN, whose bits may depend on the instructions that compute it
		}
	}
	line := make([]byte, 4*out.width)
	for i := range line {
		line[i] = byte(i / 4)
	}
	table := make([]byte, d.Mode.channels()*out.width*d.Type.Size())
	var w lineWriter
	w.begin(out)
	w.writeLine(table, 0, line)
	return table
}

// ByteBatches is like FramedBatches, but the returned function decodes to Uint8, for use with d.LookupTable. A batch
// that contains a 16-bit image is decoded to d.Type, because floats keep all 16 bits.
func (d Decoder) ByteBatches(limit int) func(context.Context, *batch.Batch, []image.Point) (*batch.Batch, error) {
	toBytes := d
	toBytes.Type, toBytes.Mean, toBytes.Std = batch.Uint8, nil, nil
	return decodeBatches(limit, func(in *batch.Batch) Decoder {
		files := in.Column(d.Column)
		for row := range files.Rows {
			if is16Bit(files.Row(row).Data) {
				return d
			}
		}
		return toBytes
	})
}

// is16Bit reports whether the header of an image file declares 16 bits per channel.
func is16Bit(file []byte) bool {
	i := slices.IndexFunc(formats, func(f *format) bool { return f.matches(file) })
	if i < 0 || formats[i] == jpegFormat { // JPEG files always decode to 8 bits, so their headers need no parsing
		return false
	}
	header, err := formats[i].header(file)
	if err != nil {
		return false // decoding reports the error
	}
	switch header.ColorModel {
	case color.Gray16Model, color.RGBA64Model, color.NRGBA64Model:
		return true
	}
	return false
}
