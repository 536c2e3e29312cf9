package tables_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// Open reads the same values as the Hugging Face datasets library. testdata/huggingface/make.py generates the
// datasets and the expected hashes.
func TestRowsMatchHuggingFaceDatasets(t *testing.T) {
	text, err := os.ReadFile("../../storage/testdata/huggingface/expected.json")
	if err != nil {
		t.Fatal(err)
	}
	var sets map[string]struct {
		Rows    int
		Columns map[string]string
	}
	if err := json.Unmarshal(text, &sets); err != nil || len(sets) < 4 {
		t.Fatalf("expected.json has %d datasets, error %v; want at least 4", len(sets), err)
	}
	for name, want := range sets {
		if len(want.Columns) == 0 {
			continue
		}
		s := storagetest.MustOpen(t, "../../storage/testdata/huggingface/"+name, storage.Options{})
		if s.Len() != want.Rows || len(s.Columns()) != len(want.Columns) {
			t.Errorf("%s: %d rows of %v, want %d", name, s.Len(), s.Fields(), want.Rows)
		}
		b, err := s.Read(t.Context(), storagetest.AllRowsStep(s))
		if err != nil {
			t.Fatal(err)
		}
		defer b.Release()
		for i, c := range s.Columns() {
			if c.Kind == "image" {
				continue // the expected hash covers decoded pixels, which the tests in cmd/shardfeed check
			}
			sum := sha256.Sum256(b.Layout.At(b.Slab, i).Data)
			if got := hex.EncodeToString(sum[:]); got != want.Columns[c.Name] {
				t.Errorf("%s: %v: SHA-256 %s, want %s", name, c, got, want.Columns[c.Name])
			}
		}
		if v, err := verify.Dataset("../../storage/testdata/huggingface/"+name, storage.Options{}, nil, func(p verify.Problem) { t.Error(p) }); err != nil || v.Rows != want.Rows {
			t.Errorf("Verify: %+v, %v", v, err)
		}
	}
}

func TestHuggingFaceColumnTypesAndClassNames(t *testing.T) {
	s := storagetest.MustOpen(t, "../../storage/testdata/huggingface/images", storage.Options{})
	c := s.Columns()
	if c[0].Kind != "image" || !c[0].Ragged() || c[1].Kind != "number" || !slices.Equal(c[1].Classes, []string{"cat", "dog", "owl"}) {
		t.Errorf("columns = %v, want a variable-length image and a label with the classes cat, dog and owl", c)
	}
	s = storagetest.MustOpen(t, "../../storage/testdata/huggingface/images", storage.Options{Columns: []string{"label", "image.bytes"}})
	if got := fmt.Sprint(s.Fields()); got != "[label int64 image.bytes uint8[-1]]" {
		t.Errorf("fields = %s, want [label int64 image.bytes uint8[-1]]", got)
	}
	s = storagetest.MustOpen(t, "../../storage/testdata/huggingface/mixed", storage.Options{Columns: []string{"tags", "pos.deep.y"}})
	if c := s.Columns(); !slices.Equal(c[0].Classes, []string{"a", "b"}) || c[1].Kind != "bool" || c[1].Type != batch.Uint8 {
		t.Errorf("columns = %v, want the classes a and b, and a bool stored as uint8", c)
	}
}

// A null value makes Open fail with an error that reports its row, unless Options.Fill provides a replacement.
func TestNullsAreRejectedUnlessFilled(t *testing.T) {
	const dir = "../../storage/testdata/huggingface/nulls"
	for column, want := range map[string]string{
		"n": "row 0;", "ok": "row 0;", "text": "row 0;", "list": "row 0;", "pair": "row 0;", "image": "row 9; remove these rows",
		"image.path": "row 9;", // the row without an image
	} {
		_, err := storage.Open(dir, storage.Options{Columns: []string{column}})
		if !errors.Is(err, storage.ErrUnsupported) || !strings.Contains(err.Error(), fmt.Sprintf("00000-of-00002.arrow: column %q", column)) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", column, err, want)
		}
	}
	for _, fill := range []map[string]float64{{"none": 1}, {"n": 0.5}, {"n": 1 << 31}, {"ok": -1}} {
		if _, err := storage.Open(dir, storage.Options{Fill: fill}); err == nil || !strings.Contains(err.Error(), "Options.Fill") {
			t.Errorf("Fill %v: got %v, want an error about Options.Fill", fill, err)
		}
	}
	s := storagetest.MustOpen(t, dir, storage.Options{Fill: map[string]float64{"n": -100, "ok": 0, "text": 0, "list": 2.5, "pair": 7, "image": 0}})
	step := storagetest.AllRowsStep(s)
	slices.Reverse(step.Samples)
	b, err := s.Read(t.Context(), step)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	for k, i := range step.Samples {
		n, ok, text, list, pair := int32(i), uint8(1-i%2), fmt.Sprint(i), []float32{1.5, 2.5, float32(i)}, []int16{int16(i), 7}
		if i%7 == 0 {
			n = -100
		}
		if i%5 == 0 {
			ok = 0
		}
		if i%3 == 0 {
			text = ""
		}
		if i%4 == 0 {
			list = nil
		}
		if i%6 == 0 {
			pair = []int16{7, 7}
		}
		if got := batch.View[int32](b.Column("n"))[k]; got != n {
			t.Errorf("row %d: n is %d, want %d", i, got, n)
		}
		if got := b.Column("ok").Data[k]; got != ok {
			t.Errorf("row %d: ok is %d, want %d", i, got, ok)
		}
		if got := string(b.Column("text").Row(k).Data); got != text {
			t.Errorf("row %d: text is %q, want %q", i, got, text)
		}
		if got := batch.View[float32](b.Column("list").Row(k)); !slices.Equal(got, list) {
			t.Errorf("row %d: list is %v, want %v", i, got, list)
		}
		if got := batch.View[int16](b.Column("pair").Row(k)); !slices.Equal(got, pair) {
			t.Errorf("row %d: pair is %v, want %v", i, got, pair)
		}
		if got := len(b.Column("image").Row(k).Data); (got == 0) != (i == 9) {
			t.Errorf("row %d: the image has %d bytes", i, got)
		}
	}
}

// In a directory saved by Hugging Face datasets, Open reads the files in the order that state.json lists them. It
// rejects an invalid state.json, and a directory with several splits.
func TestOpenHuggingFaceDirectory(t *testing.T) {
	dir := t.TempDir()
	write := func(name, content string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	for from, to := range map[string]string{"test": "b-test", "train": "a-train-00000-of-00001"} {
		content, err := os.ReadFile("../../storage/testdata/huggingface/splits/" + from + "/data-00000-of-00001.arrow")
		if err != nil {
			t.Fatal(err)
		}
		write(to+".arrow", string(content))
	}
	write("cache-1.arrow", "of map")

	write("dataset_info.json", "{}") // marks the directory as a load_dataset cache
	if _, err := storage.Open(dir, storage.Options{}); err == nil || !strings.Contains(err.Error(), `several tables ["a-train" "b-test"]`) {
		t.Error(err)
	}
	if s := storagetest.MustOpen(t, filepath.Join(dir, "a-train*.arrow"), storage.Options{}); s.Len() != 5 {
		t.Errorf("got %d rows, want 5", s.Len())
	}
	write("state.json", `{"_split": null, "_data_files": [{"filename": "b-test.arrow"}, {"filename": "a-train-00000-of-00001.arrow"}]}`)
	s := storagetest.MustOpen(t, dir, storage.Options{})
	if !slices.Equal(s.Rows(), []int{2, 5}) {
		t.Errorf("%v rows, want the order of state.json", s.Rows())
	}
	for state, want := range map[string]string{
		`{"_data_files": [{"filename": "../a.arrow"}]}`:                    "must be a file in the dataset's directory",
		`{"_data_files": [{"filename": "gone.arrow"}]}`:                    "gone.arrow: " + storagetest.NoSuchFile,
		`{"_data_files": []}`:                                              "has no rows",
		`{"_data_files": [`:                                                "state.json: malformed",
		`{"_indices_data_files": [{"filename": "i"}], "_data_files": [1]}`: "save it again",
	} {
		write("state.json", state)
		if _, err := storage.Open(dir, storage.Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", state, err, want)
		}
	}
	_, err := storage.Open("../../storage/testdata/huggingface/splits", storage.Options{})
	if err == nil || !strings.Contains(err.Error(), `has the splits ["train" "test"]; open one of them, such as ../../storage/testdata/huggingface/splits/train`) {
		t.Error(err)
	}
}

// Verify reports a tensor column whose inner lists have the wrong lengths, even though their total length is correct.
func TestVerifyDetectsIrregularTensorShape(t *testing.T) {
	content, err := os.ReadFile("../../storage/testdata/huggingface/tensors/data-00000-of-00002.arrow")
	if err != nil {
		t.Fatal(err)
	}
	at := bytes.Index(content, []byte("\x00\x00\x00\x00\x03\x00\x00\x00\x06\x00\x00\x00\x09\x00\x00\x00"))
	if at < 0 {
		t.Fatal("list offsets not found in the test file")
	}
	content[at+4] = 2
	name := filepath.Join(t.TempDir(), "x.arrow")
	if err := os.WriteFile(name, content, 0o666); err != nil {
		t.Fatal(err)
	}
	var problems []verify.Problem
	if v, err := verify.Dataset(name, storage.Options{}, nil, func(p verify.Problem) { problems = append(problems, p) }); err != nil || v.Bad != 1 || !strings.Contains(problems[0].String(), `column "a2"`) {
		t.Errorf("Verify = %+v, %v with problems %v; want one problem in column a2", v, err, problems)
	}
}
