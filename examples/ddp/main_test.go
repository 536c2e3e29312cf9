package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

func TestMain(m *testing.M) {
	launch.Init()
	if os.Getenv("RANK") != "" || os.Getenv("DDP_ALONE") != "" {
		main()
		return
	}
	// By default, a process built with -race sleeps for a second before it exits.
	os.Setenv("GORACE", "atexit_sleep_ms=10 "+os.Getenv("GORACE"))
	os.Exit(m.Run())
}

// The example prints the same output with one rank as with two. When it is restarted after training has finished, it
// prints nothing.
func TestTwoRanksMatchSingleProcess(t *testing.T) {
	data := t.TempDir()
	writeImageShards(t, filepath.Join(data, "train"), 500)
	writeImageShards(t, filepath.Join(data, "test"), 50)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	alone := exec.Command(self, data)
	alone.Dir = t.TempDir() // for the checkpoints
	alone.Env = append(os.Environ(), "DDP_ALONE=1")
	want, err := alone.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, want)
	}
	if !strings.Contains(string(want), "accuracy 100.0 %") || strings.Count(string(want), "\n") != 2 {
		t.Errorf("on one rank the program printed\n%s\nwant two lines and an accuracy of 100%%", want)
	}
	needs.Unix(t, "ranks that are processes")
	t.Chdir(t.TempDir())
	for _, want := range []string{string(want), ""} {
		out, err := os.Create("out")
		if err != nil {
			t.Fatal(err)
		}
		defer out.Close()
		if err := launch.Run(t.Context(), launch.Config{Nproc: 2, Args: []string{self, data}, Stdout: out}); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile("out"); err != nil || string(got) != want {
			t.Errorf("on two ranks the program printed\n%s, %v, want\n%s", got, err, want)
		}
	}
}

// writeImageShards writes a dataset of 28×28 images in 10 classes. The position of a single white pixel determines
// each image's class.
func writeImageShards(t *testing.T, dir string, rows int) {
	t.Helper()
	w, err := shards.Create(dir, shards.WriterConfig{})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Abort()
	for i := range rows {
		image := make([]byte, 784)
		image[i%10] = 255
		if err := w.Write(batch.Values("image", image, 28, 28), batch.Values("label", []uint8{uint8(i % 10)})); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
}
