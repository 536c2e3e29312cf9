package storagetest

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go"
)

// CompressByExtension compresses text with gzip or zstd, depending on the extension of the file name. For any other
// extension, it returns text unchanged.
func CompressByExtension(t *testing.T, name, text string) string {
	var b bytes.Buffer
	var w io.WriteCloser
	switch {
	case strings.HasSuffix(name, "gz"), strings.HasSuffix(name, ".gzip"):
		w = gzip.NewWriter(&b)
	case strings.HasSuffix(name, ".zst"):
		w, _ = zstd.NewWriter(&b) // only invalid options cause an error
	default:
		return text
	}
	_, err := io.WriteString(w, text)
	if err = errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// FilesWithContent returns a map from each of the space-separated file names to text, compressed according to the
// file's extension.
func FilesWithContent(t *testing.T, text, names string) map[string]string {
	files := map[string]string{}
	for name := range strings.FieldsSeq(names) {
		files[name] = CompressByExtension(t, name, text)
	}
	return files
}

// WriteIDXFiles writes one IDX file for each row count in rows, and returns their directory. Row i of the dataset
// contains the values i and -i. Each file can be decoded independently.
func WriteIDXFiles(t *testing.T, rows ...int) (dir string) {
	t.Helper()
	dir = t.TempDir()
	row := 0
	for i, n := range rows {
		text := binary.BigEndian.AppendUint32([]byte{0, 0, 0x0c, 2}, uint32(n)) // int32
		text = binary.BigEndian.AppendUint32(text, 2)
		for range n {
			text = binary.BigEndian.AppendUint32(text, uint32(row))
			text = binary.BigEndian.AppendUint32(text, uint32(-row))
			row++
		}
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%03d.idx", i)), text, 0o666); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// EncodeParquet returns the content of a Parquet file that contains rows.
func EncodeParquet[T any](t *testing.T, rows ...T) string {
	var b bytes.Buffer
	if err := parquet.Write(&b, rows); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// FakeJPEG returns about 1 KB of data that starts with the JPEG signature, followed by name.
func FakeJPEG(name string) string { return "\xff\xd8\xff" + name + strings.Repeat(".", 1000) }

// WriteZip writes files to a new zip archive, and returns its path. Empty content is replaced by FakeJPEG(name).
func WriteZip(t *testing.T, files map[string]string) string {
	var archive bytes.Buffer
	z := zip.NewWriter(&archive)
	err := z.AddFS(os.DirFS(WriteMediaFiles(t, files)))
	if err != nil {
		t.Fatal(err)
	}
	z.Close()
	return filepath.Join(WriteFiles(t, t.TempDir(), map[string]string{"all.zip": archive.String()}), "all.zip")
}

// PadWithZeros appends zero bytes to archive until it has the given size.
func PadWithZeros(archive string, size int) string {
	return archive + strings.Repeat("\x00", size-len(archive))
}

// IDRow is a Parquet row with an ID column and a text column.
type IDRow struct {
	ID   int64  `parquet:"id"`
	Text string `parquet:"text"`
}

// NumberedFiles returns the contents of n single-row files, keyed by name. The names are even numbers (00, 02, ...)
// with the extension ext.
func NumberedFiles(t *testing.T, ext string, n int) map[string]string {
	files := map[string]string{}
	for i := 0; i < 2*n; i += 2 {
		files[fmt.Sprintf("%02d%s", i, ext)] = EncodeSingleRowFile(t, ext, i)
	}
	return files
}

// EncodeSingleRowFile returns the content of a Parquet or JSON Lines file, depending on ext. Its only row has the ID
// 100+i and 10 kB of text.
func EncodeSingleRowFile(t *testing.T, ext string, i int) string {
	row := IDRow{int64(100 + i), strings.Repeat("a", 10_000)}
	if ext == ".parquet" {
		return EncodeParquet(t, row)
	}
	return fmt.Sprintf("{\"id\":%d,\"text\":%q}\n", row.ID, row.Text)
}

// BracePattern returns a pattern, such as "{a.csv,b.csv}", that lists the names in files in sorted order.
func BracePattern(files map[string]string) string {
	return "{" + strings.Join(slices.Sorted(maps.Keys(files)), ",") + "}"
}

// WriteImageTar writes a WebDataset tar file with one labeled sample for each element of images. If an element is
// nil, its sample has only a label.
func WriteImageTar(t *testing.T, name string, images [][]byte) {
	t.Helper()
	var text bytes.Buffer
	w := tar.NewWriter(&text)
	add := func(name string, content []byte) {
		err := w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content)), Mode: 0o666})
		if err == nil {
			_, err = w.Write(content)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for i, image := range images {
		add(fmt.Sprint(i, ".cls"), []byte(fmt.Sprint(i)))
		if image != nil {
			add(fmt.Sprint(i, ".jpg"), image)
		}
	}
	old := time.Now().Add(-time.Hour) // so that any later write changes the modification time
	if err := errors.Join(w.Close(), os.WriteFile(name, text.Bytes(), 0o666), os.Chtimes(name, old, old)); err != nil {
		t.Fatal(err)
	}
}

// RandomImages returns n random byte slices of roughly size bytes each, to be used as image files. Every fifth slice
// is nil.
func RandomImages(n, size int) [][]byte {
	random := rand.New(rand.NewPCG(1, uint64(size)))
	images := make([][]byte, n)
	for i := range images {
		for range size - size/4 + random.IntN(size/2) {
			images[i] = append(images[i], byte(random.Uint32()))
		}
		if i%5 == 0 {
			images[i] = nil
		}
	}
	return images
}

// EncodeNumPy returns a .npy file. shape is a Python tuple.
func EncodeNumPy(dtype, shape, data string) string {
	return fmt.Sprintf("\x93NUMPY\x01\x00\x76\x00%-117s\n%s", "{'descr': '"+dtype+"', 'fortran_order': False, 'shape': "+shape+", }", data)
}

// ZstdCompress returns content compressed with Zstandard.
func ZstdCompress(t *testing.T, content []byte) []byte {
	z, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	return z.EncodeAll(content, nil)
}
