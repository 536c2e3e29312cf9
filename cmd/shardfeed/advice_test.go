//go:build !race

package main

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/testimages"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

// writeNPZ writes a .npz file of zero-filled arrays and returns its path. rows maps each array name to its row count.
func writeNPZ(t *testing.T, path string, rows map[string]int) string {
	t.Helper()
	var file bytes.Buffer
	archive := zip.NewWriter(&file)
	for name, n := range rows {
		w, err := archive.Create(name + ".npy")
		if err != nil {
			t.Fatal(err)
		}
		shape, size := fmt.Sprint(n, ", 2, 2"), 4*n
		if name == "label" {
			shape, size = fmt.Sprint(n, ","), n
		}
		header := "{'descr': '|u1', 'fortran_order': False, 'shape': (" + shape + "), }"
		fmt.Fprintf(w, "\x93NUMPY\x01\x00\x76\x00%-117s\n%s", header, make([]byte, size))
	}
	if err := errors.Join(archive.Close(), os.WriteFile(path, file.Bytes(), 0o666)); err != nil {
		t.Fatal(err)
	}
	return path
}

// Each command line that a new user is likely to try either succeeds or fails with an error that suggests a fix. The
// output must not mention Go options, which a command-line user cannot set.
func TestErrorsSuggestCommandLineFixes(t *testing.T) {
	t.Parallel()
	photos, arrays, badFirst := t.TempDir(), t.TempDir(), testimages.WriteImageDir(t)
	for _, folder := range []string{"train/cat", "train/dog", "test/dog"} {
		testimages.WriteClass(t, filepath.Join(photos, folder), 0, false)
	}
	if err := os.Truncate(filepath.Join(badFirst, "a/00.png"), 10); err != nil {
		t.Fatal(err)
	}
	keras := writeNPZ(t, filepath.Join(t.TempDir(), "keras.npz"), map[string]int{"x_train": 9, "x_test": 3})
	writeNPZ(t, filepath.Join(arrays, "test.npz"), map[string]int{"image": 3, "label": 3})
	extra := writeNPZ(t, filepath.Join(arrays, "train.npz"), map[string]int{"image": 20, "label": 20, "mean": 1})
	for _, c := range []struct {
		command, last string
		status        int
		want          string
	}{
		{"train", "photos", 2, `use --data "photos"`},
		{"bench", "photos", 2, `use --data "photos"`},
		{"sample", "photos", 2, `use --data "photos"`},
		{"doctor", "photos", 2, "shardfeed doctor accepts only flags"},
		{"launch", "--nproc_per_node=2", 2, "did you mean --nproc?"},
		{"train", "--drop_last", 2, "did you mean --drop-last?"},
		{"inspect", photos, 0, "2 splits: test, train\n"},
		{"sample --data", photos, 1, "open one of them, such as"},
		{"train --nproc 1 --data", testimages.WriteImageDir(t, 7), 1, "use --skip-bad N"},
		{"train --nproc 1 --data", badFirst, 1, "use --skip-bad N"},
		{"train --nproc 1 --data", photos, 0, "(lowest: class dog, "},
		{"train --nproc 1 --data", keras, 1, `requires columns named "image" and "label"`},
		{"train --nproc 1 --data", arrays, 0, "of 3 images"},
		{"train --nproc 1 --data", extra, 0, "of 2 images"},
		{"train --drop-last --data", photos, 1, "--drop-last would drop all 20 training samples"},
	} {
		stdout, stderr, status := runShardfeed(t, nil, append(strings.Fields(c.command), c.last)...)
		out := stdout + stderr
		namesGoOption := strings.Contains(out, "Options.") || strings.Contains(out, "Config.")
		if status != c.status || !strings.Contains(out, c.want) || namesGoOption {
			t.Errorf("%s %s: status %d, want %d and %q without Go options:\n%s", c.command, c.last, status, c.status, c.want, out)
		}
	}
	timeouts.Retry(t, 2*time.Second, func(limit time.Duration) error {
		stdout, stderr, status := runShardfeed(t, nil, "bench", "--time", limit.String(), "--data", photos)
		out := stdout + stderr
		if strings.Contains(out, "Options.") || strings.Contains(out, "Config.") {
			t.Errorf("bench names a Go option:\n%s", out)
		}
		if status != 0 || !strings.Contains(out, "measuring the train split") {
			return fmt.Errorf("bench: status %d, want 0 and the train split:\n%s", status, out)
		}
		return nil
	})
}

func TestTrainDropLast(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data := writeSmallDataset(t)
	for dropLast, steps := range map[bool]int{false: 32, true: 30} {
		flag, dir := fmt.Sprint("--drop-last=", dropLast), t.TempDir()
		whole := mustTrain(t, data, flag)
		if s := whole.summary; s.Steps != steps || s.Samples != testRows {
			t.Errorf("%s: %d steps and %d test samples, want %d and %d", flag, s.Steps, s.Samples, steps, testRows)
		}
		losses := mustTrain(t, data, flag, "--checkpoint", dir, "--steps", "15").losses
		maps.Copy(losses, mustTrain(t, data, flag, "--checkpoint", dir, "--resume").losses)
		if !maps.Equal(losses, whole.losses) {
			t.Errorf("%s: resumed losses %v, want %v", flag, losses, whole.losses)
		}
		var state map[string]any
		if _, err := checkpoint.Peek(dir, checkpoint.Latest, &state); err != nil {
			t.Fatal(err)
		}
		if _, stored := state["options"].(map[string]any)["drop-last"]; stored != dropLast {
			t.Errorf("%s: the checkpoint has the options %v", flag, state["options"])
		}
	}
}
