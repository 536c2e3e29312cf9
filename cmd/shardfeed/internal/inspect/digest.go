package inspect

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"image"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
)

// setDigests sets the SHA-256 of each column.
func setDigests(ctx context.Context, table *shards.Table, path string, columns []inspectedColumn) error {
	var hashes []hash.Hash
	for range table.Columns() {
		hashes = append(hashes, sha256.New())
	}
	bar := cli.ProgressBar{Format: "%d / %d rows"}
	defer bar.Clear()
	const rows = 256
	for first := 0; first < table.Len(); first += rows {
		bar.Set(first, table.Len())
		b, err := input.ReadRows(ctx, table, first, min(rows, table.Len()-first))
		if err != nil {
			return err
		}
		addRow := func(row int, err error) error { return input.RowError(table, path, first+row, err) }
		for i, c := range table.Columns() {
			err = hashColumn(hashes[i], b.Layout.At(b.Slab, i), c.Kind, addRow)
			if err != nil {
				break
			}
		}
		b.Release()
		if err != nil {
			return err
		}
	}
	for i, h := range hashes {
		columns[i].SHA256 = hex.EncodeToString(h.Sum(nil))
	}
	return nil
}

// hashColumn adds the rows of a batch to a hash. addRow adds the row to an error.
func hashColumn(h hash.Hash, c batch.Column, kind string, addRow func(row int, err error) error) error {
	if kind != "image" {
		h.Write(c.Data)
		return nil
	}
	for i := range c.Rows {
		file := c.Row(i).Data
		if len(file) == 0 { // a null
			continue
		}
		pixels, _, err := rgb(file)
		if err != nil {
			return addRow(i, fmt.Errorf("column %q: %w", c.Name, err))
		}
		h.Write(pixels)
	}
	return nil
}

// rgb decodes an image file to RGB pixels, as Python's datasets does.
func rgb(file []byte) (pixels []byte, size image.Point, err error) {
	d := images.Decoder{Upright: true}
	if size, err = d.Size(file); err != nil {
		return nil, size, err
	}
	d.Width, d.Height = size.X, size.Y
	pixels = make([]byte, 3*size.X*size.Y)
	return pixels, size, d.Decode(pixels, file, 0, 0)
}
