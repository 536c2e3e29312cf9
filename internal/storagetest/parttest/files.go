package parttest

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// The magic bytes of image formats.
const (
	JPEG = "\xff\xd8\xff"
	PNG  = "\x89PNG\r\n"
)

// Write creates files under dir. The files argument lists alternating names and contents.
func Write(t testing.TB, dir string, files ...string) {
	t.Helper()
	for file := range slices.Chunk(files, 2) {
		name := slashpath.Join(dir, file[0])
		if err := os.MkdirAll(slashpath.Dir(name), 0o777); err != nil {
			t.Fatal(err)
		}
		os.Remove(name) // truncating an existing file would block on disk I/O
		if err := os.WriteFile(name, []byte(file[1]), 0o666); err != nil {
			t.Fatal(err)
		}
	}
}

// Content returns the contents of the named file, and fails the test if it cannot be read.
func Content(t testing.TB, name string) string {
	t.Helper()
	content, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// Tar returns a tar archive of files, which lists alternating names and contents.
func Tar(files ...string) string {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for file := range slices.Chunk(files, 2) {
		w.WriteHeader(&tar.Header{Name: file[0], Size: int64(len(file[1]))})
		io.WriteString(w, file[1])
	}
	w.Close()
	return b.String()
}

// Zip returns a zip archive of files, which lists alternating names and contents.
func Zip(files ...string) string {
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for file := range slices.Chunk(files, 2) {
		entry, _ := w.Create(file[0])
		io.WriteString(entry, file[1])
	}
	w.Close()
	return b.String()
}

// Compress compresses content with the given writer constructor, such as gzip.NewWriter.
func Compress[W io.WriteCloser](writer func(io.Writer) W, content string) string {
	var b bytes.Buffer
	w := writer(&b)
	io.WriteString(w, content)
	w.Close()
	return b.String()
}

// LittleEndian returns the little-endian encoding of numbers.
func LittleEndian[T uint16 | uint32 | uint64](numbers ...T) string {
	data, _ := binary.Append(nil, binary.LittleEndian, numbers)
	return string(data)
}

// NPY returns the contents of a .npy file. descr and shape are the Python literals to put in its header.
func NPY(descr, shape, data string) string {
	header := "{'descr': " + descr + ", 'fortran_order': False, 'shape': " + shape + ", }\n"
	return "\x93NUMPY" + "\x01\x00" + LittleEndian(uint16(len(header))) + header + data
}
