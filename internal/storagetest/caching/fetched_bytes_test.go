package caching_test

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"
	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

const photoRows, photoBytes = 64, 16 << 10

// encodeImageDataset returns the content of a file in the given format with two columns: "id" contains the row
// number, and "photo" contains 16 KiB of random data.
func encodeImageDataset(t *testing.T, format string) []byte {
	var out bytes.Buffer
	photos := make([]byte, photoRows*photoBytes)
	rand.NewChaCha8([32]byte{}).Read(photos)
	type row struct {
		ID    int64  `parquet:"id"`
		Photo []byte `parquet:"photo"`
	}
	var rows []row
	var ids []byte
	for photo := range slices.Chunk(photos, photoBytes) {
		ids = binary.LittleEndian.AppendUint64(ids, uint64(len(rows)))
		rows = append(rows, row{int64(len(rows)), photo})
	}
	var err error
	switch format {
	case "parquet":
		err = parquet.Write(&out, rows, parquet.MaxRowsPerRowGroup(16), parquet.SkipPageBounds("photo"), parquet.DataPageStatistics(false))
	case "arrow":
		schema := arrow.NewSchema([]arrow.Field{{Name: "photo", Type: arrow.BinaryTypes.Binary}, {Name: "id", Type: arrow.PrimitiveTypes.Int64}}, nil)
		w, b := ipc.NewWriter(&out, ipc.WithSchema(schema)), array.NewRecordBuilder(memory.DefaultAllocator, schema)
		for _, r := range rows {
			b.Field(0).(*array.BinaryBuilder).Append(r.Photo)
			if b.Field(1).(*array.Int64Builder).Append(r.ID); r.ID%16 == 15 {
				w.Write(b.NewRecord())
			}
		}
		err = w.Close()
	case "npz":
		w := zip.NewWriter(&out)
		add := func(name, typ, shape string, data []byte) {
			entry, _ := w.CreateHeader(&zip.FileHeader{Name: name})
			header := fmt.Sprintf("{'descr': '%s', 'fortran_order': False, 'shape': (%d, %s)}\n", typ, photoRows, shape)
			fmt.Fprintf(entry, "\x93NUMPY\x01\x00%c\x00%s%s", len(header), header, data)
		}
		add("id.npy", "<i8", "", ids)
		add("photo.npy", "|u1", fmt.Sprint(photoBytes), photos)
		err = w.Close()
	case "tar":
		w := tar.NewWriter(&out)
		for _, r := range rows {
			for i, content := range [][]byte{fmt.Append(nil, r.ID), r.Photo} {
				w.WriteHeader(&tar.Header{Name: fmt.Sprint(r.ID, []string{".id", ".photo"}[i]), Size: int64(len(content))})
				w.Write(content)
			}
		}
		err = w.Close()
	case "jsonl":
		for _, r := range rows {
			fmt.Fprintf(&out, `{"id": %d, "photo": "%x"}`+"\n", r.ID, r.Photo[:photoBytes/2])
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// serveFiles starts an HTTP server that serves files from memory.
func serveFiles(t *testing.T, files map[string][]byte) *testserver.Server {
	served := fstest.MapFS{}
	for name, content := range files {
		served[name] = &fstest.MapFile{Data: content, ModTime: time.Unix(1e9, 0)}
	}
	return testserver.Start(t, http.FileServerFS(served))
}

// serveCopies starts an HTTP server with three copies of file. It returns the server and a URL pattern that matches
// all three.
func serveCopies(t *testing.T, format string, file []byte) (*testserver.Server, string) {
	s := serveFiles(t, map[string][]byte{"0." + format: file, "1." + format: file, "2." + format: file})
	return s, s.URL + "/{0..2}." + format
}

func TestRemoteReadDownloadsOnlyNeededBytes(t *testing.T) {
	long.Test(t)
	for format, alone := range map[string]float64{"parquet": 0.02, "arrow": 0.02, "npz": 0.02, "tar": 1, "jsonl": 1} {
		// Parquet covers range requests, and tar covers sequential reads
		if testing.Short() && format != "parquet" && format != "tar" {
			continue
		}
		file := encodeImageDataset(t, format)
		s, url := serveCopies(t, format, file)
		for _, c := range []struct {
			columns []string
			ranges  bool
			most    float64
		}{{nil, true, 1.01}, {nil, false, 1}, {[]string{"id"}, true, alone}} {
			s.SetFault(nil)
			if !c.ranges {
				s.SetFault(testserver.NoRanges())
			}
			table := storagetest.MustOpen(t, url, storage.Options{Cache: t.TempDir(), Columns: c.columns})
			var rows []int
			var want []int64
			for i := range 3 * photoRows {
				rows, want = append(rows, i), append(want, int64(i%photoRows))
			}
			got := storagetest.ReadInt64Column(t, table, "id", rows...)
			if share := float64(s.Bytes(format)) / float64(3*len(file)); share > c.most || !slices.Equal(got, want) {
				t.Errorf("%s, %+v: %.4f of the bytes, and the rows %v", format, c, share, got)
			}
		}
		_, err := storage.Open(url, storage.Options{Cache: t.TempDir(), Columns: []string{"typo"}})
		if err == nil || !strings.Contains(err.Error(), `"id"`) || !strings.Contains(err.Error(), `"photo"`) {
			t.Errorf("%s, a wrong name: %v", format, err)
		}
	}
}

func TestOpenDownloadsOnlyParquetFooters(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	file := encodeImageDataset(t, "parquet")
	s, url := serveCopies(t, "parquet", file)
	storagetest.MustOpen(t, url, storage.Options{Cache: t.TempDir()})
	if len(s.Requests("parquet")) > 2*3+1 || s.Bytes("parquet") > int64(3*len(file)/50) { // one extra request detects the format
		t.Errorf("%d requests with %d bytes", len(s.Requests("parquet")), s.Bytes("parquet"))
	}
}
