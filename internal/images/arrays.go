package images

import (
	"bytes"
	"cmp"
	"fmt"
	"image"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// hasArrayMasks reports whether column f stores segmentation masks as numeric arrays rather than as image files.
func (d Decoder) hasArrayMasks(f batch.Field) bool { return d.Mode == Labels && len(f.Shape) > 1 }

// heightAxis returns the index of the height dimension in the shape of a mask array. The width is the next dimension.
func (d Decoder) heightAxis(shape []int) int {
	if d.Planar {
		return len(shape) - 2
	}
	return 0
}

// arrayOutputField returns the type and shape that column f, which contains mask arrays, has after resizing.
func (d Decoder) arrayOutputField(f batch.Field) (batch.Field, error) {
	out := batch.Field{Name: f.Name, Type: cmp.Or(d.Type, f.Type), Shape: slices.Clone(f.Shape)}
	switch {
	case out.Type != f.Type && value.IsFloat(f.Type) && f.Type.Size() == 2:
		return f, fmt.Errorf("images: cannot convert the masks in column %v to %v; keep their original type", f, out.Type)
	case !d.keepsSize():
		copy(out.Shape[d.heightAxis(f.Shape):], []int{d.Height, d.Width})
	case f.Ragged() && len(f.Shape) == 2:
		out.Shape = []int{-1}
	}
	if out.Ragged() && len(out.Shape) > 1 {
		return f, fmt.Errorf("images: the masks in column %v have a channel dimension and differ in shape; "+
			"set an output size, or resize them in a transform", f)
	}
	return out, nil
}

// inspectRow returns the size of the image or mask in the given row of c. If the row contains an array or nested JSON
// lists, it also returns the values as a single-row column. For an image file, array is the zero Column.
func (d Decoder) inspectRow(c batch.Column, row int) (array batch.Column, size image.Point, err error) {
	array = c.Row(row)
	switch {
	case d.hasArrayMasks(c.Field):
		array.Shape, array.Rows = append([]int{array.Rows}, array.Shape...), 1
	case d.Mode == Labels && bytes.HasPrefix(array.Data, []byte("[")):
		var lists value.Buffer
		if err = lists.Parse(array.Data); err == nil {
			array, err = value.Array(lists)
		}
		if err == nil && len(array.Shape) != 2 {
			err = fmt.Errorf("invalid mask shape %v: variable-size masks must have exactly two dimensions (height and width)",
				array.Shape)
		}
	default:
		size, err = d.Size(array.Data)
		return batch.Column{}, size, err
	}
	if err == nil && len(array.Data) == 0 {
		err = fmt.Errorf("mask with shape %v is empty", array.Shape)
	}
	if err != nil {
		return array, size, wrapDecodeError(err)
	}
	sides := array.Shape[d.heightAxis(array.Shape):]
	return array, image.Pt(sides[1], sides[0]), nil
}

// resizeArray crops, resizes and flips a segmentation mask of the given size, and writes the result to dst. It uses
// nearest-neighbor interpolation. epoch and sample determine the random crop and flip.
func (d Decoder) resizeArray(dst, mask batch.Column, size image.Point, epoch, sample int) error {
	region, out, err := d.planResize(size, epoch, sample)
	if err != nil {
		return err
	}
	planes, pixelBytes := 1, len(mask.Data)/(size.X*size.Y)
	if d.Planar {
		planes, pixelBytes = pixelBytes/mask.Type.Size(), mask.Type.Size()
	}
	picked := dst.Data[:0]
	if dst.Type != mask.Type {
		picked = make([]byte, 0, planes*pixelBytes*d.Width*d.Height)
	}
	columns, lines := out.nearestIndices(region)
	for plane := range planes {
		for _, y := range lines {
			line := mask.Data[((plane*size.Y+region.Min.Y+y)*size.X+region.Min.X)*pixelBytes:]
			for _, x := range columns {
				picked = append(picked, line[x*pixelBytes:][:pixelBytes]...)
			}
		}
	}
	mask.Data = picked
	switch {
	case dst.Type == mask.Type:
	case value.IsFloat(mask.Type):
		err = putLabels(dst.Data, batch.Append[float64](nil, mask), dst.Type)
	case mask.Type == batch.Uint64:
		err = putLabels(dst.Data, batch.View[uint64](mask), dst.Type)
	default:
		err = putLabels(dst.Data, batch.Append[int64](nil, mask), dst.Type)
	}
	if err != nil {
		return wrapDecodeError(err)
	}
	return nil
}
