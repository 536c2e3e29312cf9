package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"image"
	"image/jpeg"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

// writeClass writes 10 gray JPEG files of 16×8 pixels. If turned is set, they are stored
// sideways, and their EXIF data says so.
func writeClass(t *testing.T, dir string, gray uint8, turned bool) {
	t.Helper()
	size, exif := image.Rect(0, 0, 16, 8), ""
	if turned {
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

func TestTrainSplits(t *testing.T) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	for _, c := range []struct {
		folders []string // of white images
		turned  bool
		want    []string
	}{
		{[]string{"val/white"}, false, []string{"100.00 % of 10 images"}}, // class 0 here, and 1 in train
		{[]string{"valid/white"}, false, []string{"100.00 % of 10 images"}},
		{[]string{"dev/white", "test"}, false, []string{"100.00 % of 10 images", "test is not used for testing"}},
		{[]string{"val/images"}, false, []string{"of 2 images", `doesn't have its class "images"`}},
		{nil, true, []string{"100.00 % of 2 images"}},
	} {
		data := t.TempDir()
		writeClass(t, filepath.Join(data, "train/black"), 0, false)
		writeClass(t, filepath.Join(data, "train/white"), 255, c.turned)
		for _, folder := range c.folders {
			writeClass(t, filepath.Join(data, folder), 255, false)
		}
		stdout, stderr, status := shardfeed(t, nil, "train", "--data", data, "--global-batch", "6", "--nproc", "1", "--lr", "0.01")
		for _, want := range c.want {
			if status != 0 || !strings.Contains(stdout+stderr, want) {
				t.Errorf("%v, turned %t: status %d, want %q in\n%s%s", c.folders, c.turned, status, want, stdout, stderr)
			}
		}
	}
}

// With a holdout, the order interleaved still reads one shard after the other.
func TestHoldoutInterleaved(t *testing.T) {
	o := trainOptions{cmd: new(cobra.Command), input: input.New(new(cobra.Command)), data: filepath.Join(smallData(t), "train"), order: "interleaved", lanes: 1, tail: "pad"}
	var err error
	if o.sets, err = o.findSets(t.Context()); err != nil {
		t.Fatal(err)
	}
	train, test, err := o.openData(t.Context(), 0, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer train.Close()
	defer test.Close()
	rows, files := slices.Clone(test.selected), []string{}
	for step := range train.Plan().Epoch(0, 0) {
		row := train.selected[step.Samples[0]]
		rows, files = append(rows, row), append(files, train.Table().File(row))
	}
	if visits, shards := len(slices.Compact(files)), len(train.Table().Rows()); shards < 2 || visits > shards+1 {
		t.Errorf("%d visits of %d shards", visits, shards)
	}
	if slices.Sort(rows); len(rows) != trainRows || len(slices.Compact(rows)) != trainRows {
		t.Errorf("the splits don't have each of %d rows once", trainRows)
	}
}

// A run of data version 1 keeps its holdout beside a folder val, however often it resumes.
func TestResumeVersion1(t *testing.T) {
	testKeepsHoldout(t, "val", func(state map[string]json.RawMessage) { delete(state, "options") })
}

func TestResumeVersion2(t *testing.T) {
	testKeepsHoldout(t, "testing", func(state map[string]json.RawMessage) {
		state["options"] = regexp.MustCompile(`("data-version":\s*)"3"`).ReplaceAll(state["options"], []byte(`$1"2"`))
	})
}

// testKeepsHoldout resumes a run beside a new folder. age gives its state an earlier data version.
func testKeepsHoldout(t *testing.T, folder string, age func(state map[string]json.RawMessage)) {
	data, first, second := t.TempDir(), t.TempDir(), t.TempDir()
	writeImages(t, filepath.Join(data, "train"), trainRows, batch.Int32)
	train(t, data, "--nproc", "1", "--steps", "1", "--checkpoint", first)
	var state map[string]json.RawMessage
	saved, err := checkpoint.Load(first, checkpoint.Latest, &state)
	if err != nil {
		t.Fatal(err)
	}
	age(state)
	saved.State = state
	if err := errors.Join(checkpoint.Save(second, saved, 0), checkpoint.Unlock(second)); err != nil {
		t.Fatal(err)
	}
	resume := func(dir string) map[[2]int]float64 {
		losses := map[[2]int]float64{}
		for _, steps := range []string{"2", "3"} {
			maps.Copy(losses, train(t, data, "--nproc", "1", "--steps", steps, "--checkpoint", dir, "--resume").losses)
		}
		return losses
	}
	want := resume(first)
	writeImages(t, filepath.Join(data, folder), testRows, batch.Int32)
	if got := resume(second); len(got) != 2 || !maps.Equal(got, want) {
		t.Errorf("losses %v, want %v", got, want)
	}
}

// A run that has trained on joined splits is refused, with the flag that joins them.
func TestResumeJoinedSplits(t *testing.T) {
	data, dir := t.TempDir(), t.TempDir()
	writeImages(t, filepath.Join(data, "train2017"), trainRows, batch.Int32)
	writeImages(t, filepath.Join(data, "val2017"), 2*trainRows, batch.Int32)
	args := []string{"train", "--data", data, "--nproc", "1", "--checkpoint", dir, "--resume", "--steps", "1"}
	if _, stderr, status := shardfeed(t, nil, append(args, "--split", "*")...); status != 0 {
		t.Fatal(stderr)
	}
	if _, stderr, status := shardfeed(t, nil, args...); status != 1 || !strings.Contains(stderr, `set --split to "*"`) {
		t.Errorf("status %d: %s", status, stderr)
	}
}

func TestTrainFindsEveryTestSplit(t *testing.T) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	for folders, want := range map[string]string{
		"testing": "testing", "eval": "eval", "Test": "Test", "test2017": "test2017", "val2017": "val2017",
		"val testing": "testing", "eval test": "test", "dev val": "val", "contest": "train",
	} {
		o := trainOptions{cmd: new(cobra.Command), input: input.New(new(cobra.Command)), data: t.TempDir()}
		for folder := range strings.FieldsSeq("train " + folders) {
			writeClass(t, filepath.Join(o.data, folder, "white"), 255, false)
		}
		sets, err := o.findSets(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		table, err := o.input.Open(t.Context(), sets.test.path, shards.Options{Split: sets.test.split, Warn: quiet})
		if err != nil {
			t.Fatal(err)
		}
		if table.Len() != 10 || !strings.HasPrefix(table.File(0), filepath.Join(o.data, want, "white")) {
			t.Errorf("beside %s, it tests on %d images such as %s", folders, table.Len(), table.File(0))
		}
		table.Close()
	}
}
