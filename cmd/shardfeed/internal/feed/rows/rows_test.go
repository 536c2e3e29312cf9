package rows

import (
	"bytes"
	"fmt"
	"image"
	"image/jpeg"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// Row values are compared with Hugging Face datasets in python/tests/dataset/test_rows.py.

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestRowImagesMatchPipelineBatches(t *testing.T) {
	dir, random := t.TempDir(), rand.NewChaCha8([32]byte{})
	for i := range 3 {
		photo, file := image.NewGray(image.Rect(0, 0, 40+i, 30)), new(bytes.Buffer)
		random.Read(photo.Pix)
		must(t, jpeg.Encode(file, photo, nil))
		must(t, os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".jpg")), file.Bytes(), 0o666))
	}
	cfg := engine.Config{Seed: 3, Select: []int{2, 1}, Images: engine.Images{Height: 8, Width: 6, Crop: "random", Flip: true}}
	cfg.Cache = t.TempDir()
	p, err := engine.Open(t.Context(), dir, cfg)
	must(t, err)
	defer p.Close()
	r, err := Open(t.Context(), engine.Files(dir, storage.Options{}), cfg)
	must(t, err)
	defer r.Close()
	before := r.Stats().Decode
	var workers sync.WaitGroup
	for epoch := range 4 {
		step := batch.Step{Epoch: epoch, Samples: []int{1, 0}}
		want, err := p.Read(t.Context(), step)
		must(t, err)
		workers.Go(func() {
			defer want.Release()
			if got, err := r.Rows(t.Context(), step, nil); err != nil || !bytes.HasPrefix(got, want.Column("image").Data) {
				t.Errorf("epoch %d: the pixels differ; error: %v", epoch, err)
			}
		})
	}
	workers.Wait()
	// On Windows, the clock may not advance while a few small images are decoded.
	for reads := 0; r.Stats().Decode <= before; reads++ {
		if reads == 10_000 {
			t.Fatal("Stats doesn't count the decoding")
		}
		_, err := r.Rows(t.Context(), batch.Step{Samples: []int{0, 1}}, nil)
		must(t, err)
	}
}

// writeChatFile writes an Arrow IPC stream with a list-of-structs column, and returns the file's path and contents.
func writeChatFile(t *testing.T) (path string, content []byte) {
	message := arrow.StructOf(arrow.Field{Name: "text", Type: arrow.BinaryTypes.String}, arrow.Field{Name: "ids", Type: arrow.ListOf(arrow.PrimitiveTypes.Int32)})
	schema := arrow.NewSchema([]arrow.Field{{Name: "chat", Type: arrow.ListOf(message)}, {Name: "id", Type: arrow.PrimitiveTypes.Int8}}, nil)
	record, _, err := array.RecordFromJSON(memory.DefaultAllocator, schema, strings.NewReader(`[{"chat": [{"text": "hello", "ids": [1, 2]}, null], "id": 0}, {"chat": null, "id": 1}]`))
	must(t, err)
	var file bytes.Buffer
	w := ipc.NewWriter(&file, ipc.WithSchema(schema))
	must(t, w.Write(record))
	must(t, w.Close())
	path = slashpath.Join(t.TempDir(), "chats.arrow")
	must(t, os.WriteFile(path, file.Bytes(), 0o666))
	return path, file.Bytes()
}

func TestCorruptFileErrorsIncludePath(t *testing.T) {
	path, content := writeChatFile(t)
	cfg := engine.Config{Options: storage.Options{Cache: t.TempDir()}}
	read := func(opened func()) ([]byte, error) {
		r, err := Open(t.Context(), engine.Files(path, storage.Options{}), cfg)
		if err != nil {
			return nil, err
		}
		defer r.Close()
		opened()
		return r.Rows(t.Context(), batch.Step{Samples: []int{0, 1}}, nil)
	}
	if payload, err := read(func() {}); !bytes.Contains(payload, []byte("hello")) {
		t.Fatalf("reading the intact file: got %q, %v; want the text hello", payload, err)
	}
	t.Run("truncated while open", func(t *testing.T) {
		needs.ChangingOpenFiles(t)
		if _, err := read(func() { must(t, os.Truncate(path, 100)) }); err == nil {
			t.Error("a truncated file was read")
		}
	})
	for i := 1; i < len(content); i += 5 {
		damaged := bytes.Clone(content)
		damaged[i] ^= 0x84
		must(t, os.WriteFile(path, damaged, 0o666))
		if _, err := read(func() {}); err != nil && !strings.Contains(err.Error(), path) {
			t.Errorf("byte %d: the error doesn't name the file: %v", i, err)
		}
	}
}

func TestOpenRejectsInapplicableOptions(t *testing.T) {
	path, _ := writeChatFile(t)
	id := []string{"id"}
	for want, cfg := range map[string]engine.Config{
		"no column contains images":                  {Options: storage.Options{Columns: id}, Images: engine.Images{Flip: true}},
		"requires a column of variable-length lists": {Options: storage.Options{Columns: id, MaxLength: 1}},
		"a string for non-text column":               {Options: storage.Options{FillText: map[string]string{"id": "?"}}},
		"are not read":                               {Options: storage.Options{Fill: map[string]float64{"chats": 0}}},
	} {
		if _, err := Open(t.Context(), engine.Files(path, storage.Options{}), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestRowsReturnsEncodedImagesOnRequest(t *testing.T) {
	photo := image.NewGray(image.Rect(0, 0, 40, 30))
	rand.NewChaCha8([32]byte{}).Read(photo.Pix)
	dir, file := t.TempDir(), new(bytes.Buffer)
	must(t, jpeg.Encode(file, photo, nil))
	must(t, os.WriteFile(filepath.Join(dir, "0.jpg"), file.Bytes(), 0o666))
	read := func(options engine.Images, files ...string) []byte {
		cfg := engine.Config{Options: storage.Options{Cache: t.TempDir()}, Images: options}
		r, err := Open(t.Context(), engine.Files(dir, storage.Options{}), cfg)
		must(t, err)
		defer r.Close()
		payload, err := r.Rows(t.Context(), batch.Step{Samples: []int{0}}, nil, files...)
		must(t, err)
		return payload
	}
	if !bytes.HasPrefix(read(engine.Images{}, "image"), file.Bytes()) {
		t.Error("without options, the row lacks the file")
	}
	crop := engine.Images{Height: 8, Width: 6, Crop: "random", Flip: true}
	ppm := append([]byte("P6\n6 8\n255\n"), read(crop)[:3*6*8]...)
	if !bytes.HasPrefix(read(crop, "image"), ppm) {
		t.Error("with a crop, the row lacks its pixels as a PPM file")
	}
	gray := engine.Images{Mode: "gray"}
	if !bytes.Equal(read(gray, "image"), read(gray)) {
		t.Error("an image that isn't RGB has changed")
	}
}
