package array

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// idxFile returns an IDX header with the given type code and dimensions, followed by dataSize zero bytes.
func idxFile(typ byte, dataSize int, dims ...uint32) []byte {
	b := []byte{0, 0, typ, byte(len(dims))}
	for _, d := range dims {
		b = binary.BigEndian.AppendUint32(b, d)
	}
	return append(b, make([]byte, dataSize)...)
}

func gzipBytes(b []byte) []byte {
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	z.Write(b)
	z.Close()
	return out.Bytes()
}

func TestMalformedIDXIsRejected(t *testing.T) {
	good := idxFile(8, 6, 3, 2)
	const huge = 1<<32 - 1
	for _, c := range []struct {
		name    string
		content []byte
		want    string
	}{
		{"empty", nil, "is not an IDX file"},
		{"magic cut", good[:3], "is not an IDX file"},
		{"no such type", idxFile(10, 0, 1), "is not an IDX file: it starts with the bytes 00000a01"},
		{"no dimension", idxFile(8, 0), "is not an IDX file"},
		{"header cut", good[:9], "is not an IDX file"},
		{"empty rows", idxFile(8, 0, 3, 0), "invalid row shape [0]"},
		{"huge rows", idxFile(8, 0, 1, huge), "1 GiB"},
		{"overflow", idxFile(8, 0, huge, 1<<20, 1<<20, 1<<20, 1<<4), "1048576"},
		{"huge count", idxFile(8, 6, huge, 6), "row 1: the file is truncated"},
		{"row cut", good[:len(good)-1], "row 2: the file is truncated"},
		{"a byte too many", append(slices.Clone(good), 0), "unexpected data after the end of the array (3 rows)"},
		{"gzip header", []byte{0x1f, 0x8b, 9}, "the file is truncated"},
		{"gzip cut", gzipBytes(good)[:20], "is not an IDX file"},
		{"gzip checksum cut", gzipBytes(good)[:len(gzipBytes(good))-4], "the file is truncated"},
		{"gzip checksum", parttest.Flip(gzipBytes(good), -5), "gzip: invalid checksum"},
		{"gzip tail", append(gzipBytes(good), "more bytes than a gzip header"...), "gzip: invalid header"},
	} {
		name := slashpath.Join(t.TempDir(), "values.idx")
		if err := os.WriteFile(name, c.content, 0o666); err != nil {
			t.Fatal(err)
		}
		if err := readIDX(name); err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: the error is %v, want the name and %q", c.name, err, c.want)
		}
	}
}

// TestIDXLabelsMustMatchImages checks that reading IDX images fails if the label file is missing, is truncated, has a
// different row count, or is swapped with the image file.
func TestIDXLabelsMustMatchImages(t *testing.T) {
	for _, c := range []struct {
		images, labels []byte
		want           string
	}{
		{idxFile(8, 42, 7, 2, 3), idxFile(8, 7, 7), ""},
		{idxFile(8, 42, 7, 2, 3), idxFile(8, 6, 6), "images has 7 rows, but array "},
		{idxFile(8, 42, 7, 2, 3), idxFile(8, 6, 7), "labels: row 6: the file is truncated"},
		{idxFile(8, 7, 7), idxFile(8, 42, 7, 2, 3), "expected images in"},
		{idxFile(8, 42, 7, 2, 3), nil, "requires the file labels in the same directory"},
	} {
		dir := t.TempDir()
		for name, content := range map[string][]byte{"images": c.images, "labels": c.labels} {
			if content == nil {
				continue
			}
			if err := os.WriteFile(filepath.Join(dir, name), content, 0o666); err != nil {
				t.Fatal(err)
			}
		}
		if err := readIDX(filepath.Join(dir, "images")); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("the error is %v, want %q", err, c.want)
		}
	}
}

// readIDX reads all rows of the named file as IDX, bypassing format detection, and returns any error.
func readIDX(name string) error {
	files, err := source.List(context.Background(), name)
	if err != nil {
		return err
	}
	parts, err := IDX.Open(context.Background(), note.Discard, &format.Set{Files: files})
	if err != nil {
		return err
	}
	_, err = parttest.ReadAll(parts)
	return err
}
