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
func (d Decoder) hasArrays(f batch.Field) bool { return d.Mode == Labels && len(f.Shape) > 1 }

// heightAxis returns the index of the height dimension in the shape of a mask array. The width is the next dimension.
func (d Decoder) heightAxis(shape []int) int {
	if d.Planar {
		return len(shape) - 2
	}
	return 0
}

// arrayOutputField returns the type and shape that column f, which contains mask arrays, has after resizing.
func (d Decoder) arrayField(f batch.Field) (batch.Field, error) {
	out := batch.Field{Name: f.Name, Type: cmp.Or(d.Type, f.Type), Shape: slices.Clone(f.Shape)}
	switch {
	case out.Type != f.Type && isFloat(f.Type) && f.Type.Size() == 2:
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
func (d Decoder) row(c batch.Column, row int) (a batch.Column, size image.Point, err error) {
	a = c.Row(row)
	switch {
	case d.hasArrays(c.Field):
		a.Shape, a.Rows = append([]int{a.Rows}, a.Shape...), 1
	case d.Mode == Labels && bytes.HasPrefix(a.Data, []byte("[")):
		var lists value.Buffer
		if err = lists.Parse(a.Data); err == nil {
			a, err = value.Array(lists)
		}
		if err == nil && len(a.Shape) != 2 {
			err = fmt.Errorf("invalid mask shape %v: variable-size masks must have exactly two dimensions (height and width)",
				a.Shape)
		}
	default:
		size, err = d.Size(a.Data)
		return batch.Column{}, size, err
	}
	if err == nil && len(a.Data) == 0 {
		err = fmt.Errorf("mask with shape %v is empty", a.Shape)
	}
	if err != nil {
		return a, size, wrong(err)
	}
	sides := a.Shape[d.heightAxis(a.Shape):]
	return a, image.Pt(sides[1], sides[0]), nil
}

// resizeArray crops, resizes and flips a segmentation mask of the given size, and writes the result to dst. It uses
// nearest-neighbor interpolation. epoch and sample determine the random crop and flip.
func (d Decoder) resizeArray(dst, a batch.Column, size image.Point, epoch, sample int) error {
	part, to, err := d.target(size, epoch, sample)
	if err != nil {
		return err
	}
	planes, pixel := 1, len(a.Data)/(size.X*size.Y)
	if d.Planar {
		planes, pixel = pixel/a.Type.Size(), a.Type.Size()
	}
	picked := dst.Data[:0]
	if dst.Type != a.Type {
		picked = make([]byte, 0, planes*pixel*d.Width*d.Height)
	}
	columns, lines := to.nearest(part)
	for plane := range planes {
		for _, y := range lines {
			line := a.Data[((plane*size.Y+part.Min.Y+y)*size.X+part.Min.X)*pixel:]
			for _, x := range columns {
				picked = append(picked, line[x*pixel:][:pixel]...)
			}
		}
	}
	a.Data = picked
	switch {
	case dst.Type == a.Type:
	case isFloat(a.Type):
		err = putLabels(dst.Data, batch.Append[float64](nil, a), dst.Type)
	case a.Type == batch.Uint64:
		err = putLabels(dst.Data, batch.View[uint64](a), dst.Type)
	default:
		err = putLabels(dst.Data, batch.Append[int64](nil, a), dst.Type)
	}
	if err != nil {
		return wrong(err)
	}
	return nil
}
