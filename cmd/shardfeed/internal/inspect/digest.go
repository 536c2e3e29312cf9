package inspect

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"image"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/images/imagekind"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// computeDigests reads all rows of table and stores each column's SHA-256 digest in columns. path is used in error
// messages.
func computeDigests(ctx context.Context, table *storage.Table, path string, columns []columnInfo) error {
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
		wrapErr := func(row int, err error) error { return input.RowError(table, path, first+row, err) }
		for i, c := range table.Columns() {
			err = hashColumn(hashes[i], b.Layout.At(b.Slab, i), c.Kind, wrapErr)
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

// hashColumn writes the values of c to h. Images are hashed as decoded RGB pixels. wrapErr annotates a decoding error
// with the row in which it occurred.
func hashColumn(h hash.Hash, c batch.Column, kind string, wrapErr func(row int, err error) error) error {
	if kind != "image" {
		h.Write(c.Data)
		return nil
	}
	for i := range c.Rows {
		file := c.Row(i).Data
		if len(file) == 0 { // null value
			continue
		}
		pixels, _, err := decodeRGB(file)
		if err != nil {
			return wrapErr(i, fmt.Errorf("column %q: %w", c.Name, err))
		}
		h.Write(pixels)
	}
	return nil
}

// decodeRGB decodes an image file to RGB pixels. Like the Hugging Face datasets library, it applies the EXIF
// orientation. The pixels have 8 bits per channel, or 16 if they would otherwise be clipped.
func decodeRGB(file []byte) (pixels []byte, size image.Point, err error) {
	d := images.Decoder{Upright: true}
	if size, err = d.Size(file); err != nil {
		return nil, size, err
	}
	d.Width, d.Height = size.X, size.Y
	decode := func(n int) (err error) {
		if pixels, err = memory.Grow([]byte(nil), n); err != nil {
			return err
		}
		pixels = pixels[:n]
		return d.Decode(pixels, file, 0, 0)
	}
	if err = decode(3 * size.X * size.Y); errors.Is(err, imagekind.ErrWouldClip) {
		d.Type = batch.Uint16
		err = decode(2 * len(pixels))
	}
	return pixels, size, err
}
