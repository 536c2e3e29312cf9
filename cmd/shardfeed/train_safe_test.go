package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// writeLabelled writes an image with each label.
func writeLabelled(t *testing.T, dir string, labels ...int8) {
	t.Helper()
	w, err := shards.Create(dir, shards.WriterConfig{})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Abort()
	for _, label := range labels {
		image := make([]uint8, 64)
		image[byte(label)%64] = 255
		if err := w.Write(batch.Values("image", image, 8, 8), batch.Values("label", []int32{int32(label)})); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
}

// A label outside of the classes, in the training or the test set, is reported
// before the first step.
func TestTrainChecksLabels(t *testing.T) {
	right := slices.Repeat([]int8{0, 1, 2, 9}, 10)
	for _, c := range []struct {
		set    string
		sample int
		label  int8
	}{{"train", 0, 10}, {"train", 39, -1}, {"test", 20, 10}, {"test", 39, 77}} {
		data := t.TempDir()
		for _, set := range []string{"train", "test"} {
			labels := slices.Clone(right)
			if set == c.set {
				labels[c.sample] = c.label
			}
			writeLabelled(t, filepath.Join(data, set), labels...)
		}
		for _, env := range [][]string{nil, {"RANK=0", "WORLD_SIZE=1"}} {
			dir := t.TempDir()
			stdout, stderr, status := shardfeed(t, env, small(data, "--checkpoint", dir)...)
			if status != 1 || stdout != "" {
				t.Errorf("%+v, %v: exit status %d after\n%s", c, env, status, stdout)
			}
			if want := fmt.Sprintf("%s: sample %d has the label %d, outside 0 … 9", filepath.Join(data, c.set), c.sample, c.label); !strings.Contains(stderr, want) {
				t.Errorf("%+v, %v: the message does not say %q:\n%s", c, env, want, stderr)
			}
		}
	}
}

// The accuracy of a class without test rows is null, and not the lowest.
func TestTrainClassWithoutRows(t *testing.T) {
	data := t.TempDir()
	writeLabelled(t, filepath.Join(data, "train"), slices.Repeat([]int8{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}, 10)...)
	writeLabelled(t, filepath.Join(data, "test"), slices.Repeat([]int8{1, 4}, 10)...)
	args := small(data, "--epochs", "50", "--lr", "0.5")
	stdout, stderr, status := shardfeed(t, nil, args...)
	if want := `"per_class_accuracy":[null,1,null,null,1,null,null,null,null,null]`; status != 0 || !strings.Contains(stdout, want) {
		t.Errorf("exit status %d, want %s:\n%s%s", status, want, stdout, stderr)
	}
	args = slices.DeleteFunc(args, func(arg string) bool { return arg == "--json" })
	if stdout, stderr, status := shardfeed(t, nil, args...); status != 0 || !strings.Contains(stdout, "100.00 % of 20 images (lowest: class 1, 100.00 %)") {
		t.Errorf("exit status %d:\n%s%s", status, stdout, stderr)
	}
}

// Durations are positive even if the clock was set back after the command started.
func TestTrainClockSetBack(t *testing.T) {
	later := fmt.Sprint(time.Now().Add(time.Hour).UnixNano())
	stdout, stderr, status := shardfeed(t, []string{"RANK=0", "WORLD_SIZE=1", "SHARDFEED_TRAIN_BEGAN=" + later}, small(smallData(t), "--steps", "2")...)
	if status != 0 {
		t.Fatal(stderr)
	}
	if s := parse(t, stdout).summary; s.Seconds <= 0 || s.FirstStep <= 0 || s.FirstStep > s.Seconds {
		t.Errorf("the first step came after %v s, the end after %v s", s.FirstStep, s.Seconds)
	}
}

// The log of a rank has a line even for a step without samples.
func TestSamplesLogOfIdleRanks(t *testing.T) {
	logs := t.TempDir()
	mustTrain(t, smallData(t), "--tail", "uneven", "--nproc", "4", "--global-batch", "127", "--samples-log", logs) // 509 = 4·127 + 1
	for rank := range 4 {
		text, err := os.ReadFile(filepath.Join(logs, fmt.Sprintf("rank-%d.txt", rank)))
		if err != nil {
			t.Fatal(err)
		}
		lines := strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
		if len(lines) != epochs*5 {
			t.Fatalf("rank %d has %d lines, want %d", rank, len(lines), epochs*5)
		}
		for k, line := range lines {
			if want := fmt.Sprintf("%d %d", k/5, k%5); line != want && !strings.HasPrefix(line, want+" ") || rank > 0 && k%5 == 4 && line != want {
				t.Errorf("rank %d, line %d: %q", rank, k, line)
			}
		}
	}
}

// The run only changes its own logs, even if the name of the directory looks like
// a pattern.
func TestSamplesLogTouchesItsOwn(t *testing.T) {
	parent := t.TempDir()
	foreign := map[string]string{"exp1/rank-0.txt": "0 0 7\n", "exp2/rank-1.txt": "0 1 8\n", "exp[12]/rank-0-scores.txt": "3 4\n"}
	for name, text := range foreign {
		name = filepath.Join(parent, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	data := smallData(t)
	for range 2 { // the second run rewrites its logs
		mustTrain(t, data, "--samples-log", filepath.Join(parent, "exp[12]"), "--steps", "3")
	}
	for name, want := range foreign {
		if text, err := os.ReadFile(filepath.Join(parent, filepath.FromSlash(name))); string(text) != want || err != nil {
			t.Errorf("%s holds %q, want %q (%v)", name, text, want, err)
		}
	}
	text, err := os.ReadFile(filepath.Join(parent, "exp[12]", "rank-1.txt"))
	if strings.Count(string(text), "\n") != 3 || err != nil {
		t.Errorf("3 steps are listed as %q (%v)", text, err)
	}
}

// If the latest checkpoint is damaged, the error says how to resume from an earlier
// one, and that works.
func TestTrainDamagedLatest(t *testing.T) {
	data := smallData(t)
	want := mustTrain(t, data)
	for name, damage := range map[string]func(dir string) error{
		"latest is half":    func(dir string) error { return os.WriteFile(filepath.Join(dir, "latest"), []byte("step"), 0o666) },
		"step-9 is missing": func(dir string) error { return os.RemoveAll(filepath.Join(dir, "step-9")) },
		"no state":          func(dir string) error { return os.Remove(filepath.Join(dir, "step-9", "state.json")) },
		"half a model": func(dir string) error {
			return os.Truncate(filepath.Join(dir, "step-9", "model.safetensors"), 5000)
		},
	} {
		dir := t.TempDir()
		mustTrain(t, data, "--checkpoint", dir, "--checkpoint-every", "3", "--steps", "9", "--keep", "0")
		if err := damage(dir); err != nil {
			t.Fatal(err)
		}
		stdout, stderr, status := shardfeed(t, nil, small(data, "--checkpoint", dir, "--resume")...)
		latest := filepath.Join(dir, "latest")
		if status != 1 || stdout != "" || !strings.Contains(stderr, "write its name into "+latest+": step-0, step-3, step-6") {
			t.Errorf("%s: exit status %d: %s", name, status, stderr)
		}
		if err := os.WriteFile(latest, []byte("step-6"), 0o666); err != nil {
			t.Fatal(err)
		}
		rest := mustTrain(t, data, "--checkpoint", dir, "--resume", "--checkpoint-every", "3")
		later := maps.Clone(want.losses)
		maps.DeleteFunc(later, func(at [2]int, _ float64) bool { return at[0] == 0 && at[1] < 6 })
		if !maps.Equal(rest.losses, later) || rest.summary.Accuracy != want.summary.Accuracy {
			t.Errorf("%s: %d steps follow, and not those of an undisturbed run", name, len(rest.losses))
		}
	}
}
