package main

import (
	"bytes"
	"errors"
	"image"
	"image/png"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/testimages"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/shards"
)

// Training fails with a corruption error if image data in a shard has been zeroed, even though the labels are intact.
func TestTrainDetectsCorruptShard(t *testing.T) {
	t.Parallel()
	for _, damaged := range []string{"train", "test"} {
		data := writeSmallDataset(t)
		name := filepath.Join(data, damaged, "part-00000.arrow")
		set, err := shards.Open(name, shards.Options{Columns: []string{"image"}})
		if err != nil {
			t.Fatal(err)
		}
		b, err := set.Read(t.Context(), batch.Step{Samples: []int{0}})
		if err != nil {
			t.Fatal(err)
		}
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		clear(content[bytes.Index(content, b.Slab):][:50*len(b.Slab)])
		b.Release()
		if err := set.Close(); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, content, 0o666); err != nil {
			t.Fatal(err)
		}
		for _, ranks := range []string{"1", "2"} {
			_, stderr, status := runShardfeed(t, nil, trainArgs(data, "--epochs", "1", "--nproc", ranks)...)
			if status != 1 || !strings.Contains(stderr, filepath.ToSlash(name)+": file is corrupt") || !strings.Contains(stderr, "shardfeed verify") {
				t.Errorf("%s on %s ranks: status %d: %s", damaged, ranks, status, stderr)
			}
		}
	}
}

// Training accepts shards that store PNG-encoded images, as Hugging Face datasets do.
func TestTrainOnEncodedImages(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	for _, name := range []string{"train", "test"} {
		w, err := shards.Create(filepath.Join(data, name), shards.WriterConfig{
			Kinds: map[string]string{"image": "image"},
		})
		if err != nil {
			t.Fatal(err)
		}
		for label := range 64 {
			picture := image.NewGray(image.Rect(0, 0, 6, 5))
			for i := range picture.Pix {
				picture.Pix[i] = uint8(label % 2 * 255)
			}
			var file bytes.Buffer
			if err := png.Encode(&file, picture); err != nil {
				t.Fatal(err)
			}
			if err := w.Write(batch.Ragged("image", [][]uint8{file.Bytes()}), batch.Values("label", []int64{int64(label % 2)})); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
	}
	stdout, stderr, status := runShardfeed(t, nil, "train", "--data", data, "--classes", "2", "--epochs", "4", "--global-batch", "16", "--nproc", "2")
	if status != 0 || !strings.Contains(stdout, "100.00 % of 64 images") {
		t.Errorf("status %d: %s%s", status, stdout, stderr)
	}
}

// The --skip-bad limit applies to the total number of unreadable images across all ranks.
func TestSkipBadLimitIsGlobal(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data := testimages.WriteImageDir(t, 3, 7, 20, 31, 40, 50)
	for _, ranks := range []string{"1", "2", "3"} {
		for limit, want := range map[string]int{"5": 1, "6": 0} {
			_, stderr, status := runShardfeed(t, nil, "train", "--data", data, "--epochs", "1", "--global-batch", "6", "--nproc", ranks, "--skip-bad", limit)
			if status != want || want == 1 && !strings.Contains(stderr, "the number of unreadable samples exceeds --skip-bad 5") {
				t.Errorf("--skip-bad %s on %s ranks: status %d, want %d: %s", limit, ranks, status, want, stderr)
			}
		}
	}
}

// If the images differ in size, training fails with an error that identifies the mismatched file. With --image-size,
// the images are resized and training succeeds.
func TestTrainWithMixedImageSizes(t *testing.T) {
	t.Parallel()
	data := testimages.WriteImageDir(t)
	name := filepath.Join(data, "b", "45.png")
	var file bytes.Buffer
	if err := errors.Join(png.Encode(&file, image.NewGray(image.Rect(0, 0, 9, 8))), os.WriteFile(name, file.Bytes(), 0o666)); err != nil {
		t.Fatal(err)
	}
	args := []string{"train", "--data", data, "--epochs", "1", "--global-batch", "6", "--nproc", "1"}
	_, stderr, status := runShardfeed(t, nil, args...)
	if want := "row 45 (" + filepath.ToSlash(name) + "): image size 9×8 does not match the size of the first image, 6×5; use --image-size"; status != 1 || !strings.Contains(stderr, want) {
		t.Errorf("status %d: %s, want %s", status, stderr, want)
	}
	if _, stderr, status := runShardfeed(t, nil, append(args, "--image-size", "8")...); status != 0 {
		t.Errorf("--image-size: status %d: %s", status, stderr)
	}
}
