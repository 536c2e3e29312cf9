// Package testimages writes small labeled image datasets for testing the train command.
package testimages

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	"image/jpeg"
	"image/png"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/write"
)

// WriteShards writes shards with "image" and "label" columns to dir. Each of the 10 classes has a distinct pixel
// pattern, to which random noise is added.
func WriteShards(t *testing.T, dir string, rows int, label batch.Type, shape ...int) {
	t.Helper()
	w, err := write.Create(dir, write.WriterConfig{RowsPerShard: 200, RowsPerBatch: 70})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Abort()
	values := 1
	for _, n := range shape {
		values *= n
	}
	r := rand.New(rand.NewPCG(1, uint64(rows)))
	for range rows {
		class := r.IntN(10)
		pattern := rand.New(rand.NewPCG(7, uint64(class)))
		pixels := make([]byte, values)
		for i := range pixels {
			pixels[i] = byte(pattern.IntN(160) + r.IntN(96))
		}
		number := make([]byte, label.Size())
		number[0] = byte(class)
		labels := batch.Column{Field: batch.Field{Name: "label", Type: label}, Rows: 1, Data: number}
		if err := w.Write(labels, batch.Values("image", pixels, shape...)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
}

// WriteImageDir writes 60 images in two classes to a temporary directory and returns its path. Each image's gray
// level equals its row number. The files for the rows listed in bad are truncated.
func WriteImageDir(t *testing.T, bad ...int) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for row := range 60 {
		picture := image.NewGray(image.Rect(0, 0, 6, 5))
		for i := range picture.Pix {
			picture.Pix[i] = uint8(row)
		}
		var file bytes.Buffer
		if err := png.Encode(&file, picture); err != nil {
			t.Fatal(err)
		}
		if slices.Contains(bad, row) {
			file.Truncate(file.Len() / 2)
		}
		name := filepath.Join(dir, string(rune('a'+row/30)), fmt.Sprintf("%02d.png", row))
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, file.Bytes(), 0o666)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// WriteClass writes 10 gray JPEG files of 16×8 pixels to dir. If rotated is true, the pixels are stored sideways with
// a matching EXIF orientation tag.
func WriteClass(t *testing.T, dir string, gray uint8, rotated bool) {
	t.Helper()
	size, exif := image.Rect(0, 0, 16, 8), ""
	if rotated {
		size = image.Rect(0, 0, 8, 16)
		exif = "\xff\xe1\x00\x22Exif\x00\x00MM\x00\x2a\x00\x00\x00\x08\x00\x01" + "\x01\x12\x00\x03\x00\x00\x00\x01\x00\x06\x00\x00" + "\x00\x00\x00\x00"
	}
	picture := image.NewGray(size)
	picture.Pix = bytes.Repeat([]byte{gray}, len(picture.Pix))
	var file bytes.Buffer
	err := errors.Join(jpeg.Encode(&file, picture, nil), os.MkdirAll(dir, 0o777))
	for i := range 10 {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".jpg")), slices.Concat(file.Bytes()[:2], []byte(exif), file.Bytes()[2:]), 0o666))
	}
	if err != nil {
		t.Fatal(err)
	}
}
