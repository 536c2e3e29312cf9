package rows

import (
	"context"
	"fmt"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// isArray reports whether the encoded value v may hold a numeric array: it is a tensor, JSON, or a list of numbers.
func isArray(v []byte) bool {
	tag, _, _, _ := value.Next(v)
	return tag == value.Tensor || tag == value.JSON || tag != value.Null && value.IsNumeric(v, 0)
}

// writeMask encodes a segmentation mask that is stored as a numeric array instead of an image file.
func (e *encoder) writeMask(v []byte) error {
	c, err := value.Array(v)
	if err != nil {
		return err
	}
	if len(c.Shape) < 2 {
		return fmt.Errorf("invalid mask shape %v: expected at least 2 dimensions (height and width)", c.Shape)
	}
	c.Name = e.decoder.Column
	e.decoder.Frame = e.frames.Of(c.Name, nil)
	return e.writeImageArray(c)
}

// writeImageArray decodes and transforms the single image or mask in c, exactly as for a batch, and encodes the
// result as an array.
func (e *encoder) writeImageArray(c batch.Column) error {
	defer e.recordDecodeTime(time.Now())
	d, columns := e.decoder, []batch.Column{c}
	if d.Height == 0 && c.Ragged() { // not resized, so take the output shape from the file
		size, err := d.Size(c.Data)
		if err != nil {
			return err
		}
		d.Width, d.Height = size.X, size.Y
	}
	if d.Photo != "" {
		_, file, _, _ := value.Next(e.batch.Column(d.Photo).Row(e.rowIndex).Data)
		columns = append(columns, batch.Ragged(d.Photo, [][]byte{file}))
	}
	in, err := batch.From(batch.Step{Epoch: e.epoch, Samples: []int{e.sample()}}, columns...)
	if err != nil {
		return err
	}
	defer in.Release()
	out, err := d.Batches(1)(context.Background(), in)
	if err != nil {
		return err
	}
	defer out.Release()
	c = out.Column(d.Column)
	copy(e.beginAttachment("array", len(c.Data)), c.Data)
	e.writeString(c.Type.String())
	e.writeIntTuple(c.Shape...)
	e.endObject()
	return nil
}
