//go:build linux

package main

import (
	"bytes"
	"fmt"
	"image"
	"image/jpeg"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"
	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// These sizes make each memory-mapped file larger than the kernel's read-ahead window, so that opening it does not
// read all rows.
const (
	tableFiles = 48
	fileRows   = 512
	rowBytes   = 1024
)

// A dataset describes how to generate and open test data in one file format.
type dataset struct {
	name     string
	write    func(t *testing.T, dir string)
	pattern  string // glob for the files to open, or "" for the whole directory
	options  shards.Options
	lateFile string // a file that is read near the end of a sequential epoch
	eager    bool   // whether opening decodes all rows, as it does for small files
}

var (
	imageFiles     = dataset{name: "images", write: writeJPEGImages, lateFile: "3/251.jpg"}
	arrowFiles     = dataset{name: "arrow", write: writeArrow, lateFile: "40.arrow"}
	shardFiles     = dataset{name: "shards", write: writeShards, lateFile: "part-00040.arrow"}
	parquetData    = dataset{name: "parquet", write: writeParquet, lateFile: "40.parquet", eager: true}
	indexedParquet = dataset{name: "indexed", write: writeIndexedParquet, lateFile: "40.parquet", pattern: "data.index"}
	tokens         = dataset{name: "tokens", write: writeTokenFiles, lateFile: "40.bin", pattern: "*.bin", options: shards.Options{TokenType: batch.Uint16}}
)

func (d dataset) writeToTempDir(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), "data")
	d.write(t, dir)
	files, _ := filepath.Glob(dir + "/*")
	// Backdate the files, because opening a recently modified file blocks. See disk.Version.TimeUntilStable.
	for _, file := range files {
		must(t, os.Chtimes(file, time.Time{}, time.Now().Add(-time.Hour)))
	}
	return dir
}

func randomBytes(seed, size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(data)
	return data
}

func writeFile(t *testing.T, name string, data []byte) {
	must(t, os.MkdirAll(filepath.Dir(name), 0o777))
	must(t, os.WriteFile(name, data, 0o666))
}

func writeJPEGImages(t *testing.T, dir string) {
	for i := range 256 {
		var file bytes.Buffer
		must(t, jpeg.Encode(&file, &image.Gray{Pix: randomBytes(i, 16*16), Stride: 16, Rect: image.Rect(0, 0, 16, 16)}, nil))
		writeFile(t, fmt.Sprintf("%s/%d/%03d.jpg", dir, i%4, i), file.Bytes())
	}
}

func writeTokenFiles(t *testing.T, dir string) {
	for i := range tableFiles {
		writeFile(t, fmt.Sprintf("%s/%02d.bin", dir, i), randomBytes(i, fileRows*rowBytes))
	}
}

func writeShards(t *testing.T, dir string) {
	w, err := shards.Create(dir, shards.WriterConfig{RowsPerShard: fileRows})
	must(t, err)
	for i := range tableFiles {
		must(t, w.Write(batch.Values("x", randomBytes(i, fileRows*rowBytes), rowBytes)))
	}
	must(t, w.Close())
}

// writeArrow writes Arrow IPC stream files with variable-length rows, like those of Hugging Face datasets.
func writeArrow(t *testing.T, dir string) {
	schema := arrow.NewSchema([]arrow.Field{{Name: "x", Type: arrow.BinaryTypes.Binary}}, nil)
	builder := array.NewRecordBuilder(memory.DefaultAllocator, schema)
	for i := range tableFiles {
		for row := range fileRows {
			builder.Field(0).(*array.BinaryBuilder).Append(randomBytes(i*fileRows+row, rowBytes-row%8))
		}
		var file bytes.Buffer
		w := ipc.NewWriter(&file, ipc.WithSchema(schema))
		must(t, w.Write(builder.NewRecord()))
		must(t, w.Close())
		writeFile(t, fmt.Sprintf("%s/%02d.arrow", dir, i), file.Bytes())
	}
}

// writeIndexedParquet writes Parquet files and an index for them. The index makes shardfeed decode the files on
// demand, as it does for large files.
func writeIndexedParquet(t *testing.T, dir string) {
	files := filepath.Join(dir, "*.parquet")
	writeParquet(t, dir)
	_, err := shards.WriteIndex(files, filepath.Join(dir, "data.index"), shards.IndexOptions{Options: shards.Options{Cache: t.TempDir()}})
	must(t, err)
}

func writeParquet(t *testing.T, dir string) {
	for i := range tableFiles {
		rows := make([]struct{ X []byte }, fileRows)
		for row := range rows {
			rows[row].X = randomBytes(i*fileRows+row, rowBytes/4)
		}
		var file bytes.Buffer
		must(t, parquet.Write(&file, rows))
		writeFile(t, fmt.Sprintf("%s/%02d.parquet", dir, i), file.Bytes())
	}
}
