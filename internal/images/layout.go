package images

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/partial"
)

// SizeSuffix is appended to the name of an image column to name its size column.
const SizeSuffix = ":size"

// keepsSize reports whether images are decoded at their original size, without cropping or resizing.
func (d Decoder) keepsSize() bool { return d.Height == 0 && d.Width == 0 && d.Crop == nil }

// Layout returns the layout that a batch of image files has after decoding.
func (d Decoder) Layout(files batch.Layout) (batch.Layout, error) { return d.layout(files, 0) }

// layout returns the layout that a batch of image files has after decoding. If images keep their original size,
// values is the total number of elements to reserve for their pixels.
func (d Decoder) layout(files batch.Layout, values int) (batch.Layout, error) {
	if err := d.validate(); err != nil {
		return batch.Layout{}, err
	}
	for _, name := range []string{d.Column, cmp.Or(d.Photo, d.Column)} {
		if !slices.ContainsFunc(files.Fields(), func(f batch.Field) bool { return f.Name == name }) {
			return batch.Layout{}, fmt.Errorf("images: column %q not found; available columns: %v", name, files.Fields())
		}
	}
	var fields []batch.Field
	var items []int
	for _, f := range files.Fields() {
		if f.Name != d.Column {
			fields = append(fields, f)
			if f.Ragged() {
				_, n := files.Offsets(f.Name)
				items = append(items, n)
			}
			continue
		}
		f, err := d.outputField(f)
		if err != nil {
			return batch.Layout{}, err
		}
		fields = append(fields, f)
		if f.Ragged() {
			fields = append(fields, batch.Field{Name: f.Name + SizeSuffix, Type: batch.Int32, Shape: []int{2}})
			items = append(items, values)
		}
	}
	return batch.NewLayout(fields, files.Rows(), items...)
}

// outputField returns the type and shape that the image column f has after decoding.
func (d Decoder) outputField(f batch.Field) (batch.Field, error) {
	switch {
	case d.hasArrayMasks(f):
		return d.arrayOutputField(f)
	case !f.Ragged() || f.Type != batch.Uint8 || len(f.Shape) != 1:
		return f, fmt.Errorf("images: column %v does not contain image files: expected a variable-length binary column", f)
	case d.keepsSize():
	case d.Mode == Labels:
		f.Shape = []int{d.Height, d.Width}
	case d.Planar:
		f.Shape = []int{d.Mode.channels(), d.Height, d.Width}
	default:
		f.Shape = []int{d.Height, d.Width, d.Mode.channels()}
	}
	f.Type = d.valueType()
	return f, nil
}

// newBatch allocates the output batch for a batch of image files, and fills in everything except the decoded pixels.
func (d Decoder) newBatch(in *batch.Batch) (*batch.Batch, error) {
	layout, err := d.Layout(in.Layout)
	if err != nil {
		return nil, err
	}
	var sizes []int32
	offsets := []int32{0}
	ragged := len(layout.Fields()) > len(in.Layout.Fields())
	if ragged {
		files, values := in.Column(d.Column), 0
		var failures []error
		for i, sample := range in.Samples {
			_, size, err := d.inspectRow(files, i)
			if err != nil {
				failures = append(failures, &batch.SampleError{Sample: sample, Err: err})
				continue
			}
			values += d.Mode.channels() * size.X * size.Y
			sizes, offsets = append(sizes, int32(size.Y), int32(size.X)), append(offsets, int32(values))
		}
		if failures != nil {
			return nil, partial.Attach[batch.SampleError](failures[0], partial.Attempt{Samples: in.Samples, Others: failures[1:]})
		}
		if layout, err = d.layout(in.Layout, values); err != nil {
			return nil, err
		}
	}
	out, err := batch.New(in.Step, layout, d.Alloc)
	if err != nil {
		return nil, err
	}
	for i, f := range in.Layout.Fields() {
		if f.Name != d.Column {
			from, to := in.Layout.At(in.Slab, i), out.Column(f.Name)
			copy(to.Data, from.Data)
			copy(to.Offsets, from.Offsets)
		}
	}
	if ragged {
		copy(out.Column(d.Column).Offsets, offsets)
		copy(batch.View[int32](out.Column(d.Column+SizeSuffix)), sizes)
	}
	return out, nil
}
