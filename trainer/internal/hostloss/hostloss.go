// Package hostloss runs a user-defined loss function on the host. It is shared by the CPU and GPU models.
package hostloss

import (
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
)

// Call zeroes the gradient dy, calls loss on the non-padding rows of b, multiplies dy by scale, and returns the loss.
// slab holds b's data in host memory. If b has no rows, Call returns 0 without calling loss.
func Call(b *batch.Batch, slab []byte, dy []float32, scale float64, loss func(*batch.Batch) (float64, error)) (float64, error) {
	if b.Rows() == 0 {
		return 0, nil
	}
	host, err := stripPadding(b, slab)
	if err != nil {
		return 0, err
	}
	clear(dy)
	mean, err := loss(host)
	if err != nil {
		return 0, fmt.Errorf("loss function: %w", err)
	}
	for i, d := range dy {
		dy[i] = float32(float64(d) * scale)
	}
	return mean, nil
}

// stripPadding returns a batch that contains only the non-padding rows of b. slab holds b's data in host memory; it
// is copied only if b has padding.
func stripPadding(b *batch.Batch, slab []byte) (*batch.Batch, error) {
	rows := b.Rows()
	host := &batch.Batch{
		Step: b.Step, Layout: b.Layout, Slab: slab,
		Sources: truncate(b.Sources, rows), Origins: truncate(b.Origins, rows),
		Dropped: b.Dropped, Nulls: b.Nulls, Kinds: b.Kinds, Traits: b.Traits,
	}
	if b.Padded == 0 {
		return host, nil
	}
	host.Step = TrimPadding(b.Step)
	host.Nulls = make(map[string][]batch.Null, len(b.Nulls))
	for name, nulls := range b.Nulls {
		host.Nulls[name] = truncate(nulls, rows)
	}
	columns := make([]batch.Column, len(b.Layout.Fields()))
	for i := range columns {
		c := b.Layout.At(slab, i)
		c.Rows = rows
		if c.Ragged() {
			c.Offsets = c.Offsets[:rows+1]
			c.Data = c.Data[:int(c.Offsets[rows])*c.Item().RowBytes()]
		} else {
			c.Data = c.Data[:rows*c.RowBytes()]
		}
		columns[i] = c
	}
	copied, err := batch.From(host.Step, columns...)
	if err != nil {
		return nil, err
	}
	host.Layout, host.Slab = copied.Layout, copied.Slab
	return host, nil
}

// truncate returns the first n elements of s, or all of s if it is shorter.
func truncate[T any](s []T, n int) []T { return s[:min(len(s), n)] }

// TrimPadding returns step without its padding rows. A step that consists only of padding is returned unchanged.
func TrimPadding(step batch.Step) batch.Step {
	rows := step.Rows()
	if rows == 0 || step.Padded == 0 {
		return step
	}
	step.Samples = step.Samples[:rows]
	step.Padded = 0
	for len(step.Groups) > 0 && step.Groups[len(step.Groups)-1] > rows {
		step.Groups = step.Groups[:len(step.Groups)-1]
	}
	return step
}
