// These tests need the launcher, which Windows lacks.

//go:build unix

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"image"
	"image/png"
	"log"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

// TestMain runs the test binary as an inference rank if INFER_KILL is set. A value of the form "rank:step" makes that
// rank kill itself at that step.
func TestMain(m *testing.M) {
	launch.Init()
	kill, isRank := os.LookupEnv("INFER_KILL")
	if !isRank {
		os.Exit(testcache.Run(m))
	}
	commitInterval = time.Nanosecond // so that a killed run leaves committed steps
	predict := func(b *batch.Batch) []any {
		if kill == os.Getenv("RANK")+":"+strconv.Itoa(b.Index) {
			log.Fatal(syscall.Kill(os.Getpid(), syscall.SIGKILL))
		}
		return meanColor(b)
	}
	if err := run(context.Background(), os.Args[1], os.Args[2], predict); err != nil {
		log.Fatal(err)
	}
}

// runInference runs the example on the given number of ranks. If kill is "rank:step", that rank is killed at that
// step and the run must fail. If kill is empty, the run must succeed.
func runInference(t *testing.T, images, out string, ranks int, kill string) {
	t.Helper()
	self, err := os.Executable()
	must(t, err)
	stderr, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	must(t, err)
	defer stderr.Close()
	err = launch.Run(t.Context(), launch.Config{Nproc: ranks, Args: []string{self, images, out}, Stderr: stderr, Env: append(os.Environ(), "INFER_KILL="+kill)})
	if failed := err != nil; failed != (kill != "") {
		text, _ := os.ReadFile(stderr.Name())
		t.Fatalf("%d ranks with the kill %q: the error is %v\n%s", ranks, kill, err, text)
	}
}

func rankFile(dir string, rank int) string {
	return filepath.Join(dir, fmt.Sprintf("rank-%d.jsonl", rank))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// writeImages writes n gray PNG images, and corrupts those for which isDamaged returns true. It returns the
// directory, and the expected prediction or "error" for each path.
func writeImages(t *testing.T, n int, isDamaged func(i int) bool) (dir string, want map[string]string) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	want = map[string]string{}
	for i := range n {
		var file bytes.Buffer
		gray := uint8(i)
		must(t, png.Encode(&file, &image.Gray{Pix: bytes.Repeat([]byte{gray}, 64), Stride: 8, Rect: image.Rect(0, 0, 8, 8)}))
		path, content := filepath.Join(dir, fmt.Sprintf("%04d.png", i)), file.Bytes()
		want[path] = fmt.Sprint([]uint8{gray, gray, gray})
		if isDamaged(i) {
			content = [][]byte{content[:45], nil, []byte("not an image")}[i%3]
			want[path] = "error"
		}
		must(t, os.WriteFile(path, content, 0o666))
	}
	return dir, want
}

// readPredictions reads the output files in outDir, and returns the prediction or "error" for each image path. It
// fails the test if a path appears twice.
func readPredictions(t *testing.T, outDir string) map[string]string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(outDir, "*.jsonl"))
	must(t, err)
	got := map[string]string{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		must(t, err)
		for text := range bytes.Lines(text) {
			var l line
			must(t, json.Unmarshal(text, &l))
			if got[l.Path] != "" || (l.Error == "") == (l.Result == nil) {
				t.Fatalf("%s has the line %s; want one line for each path, with either a result or an error", file, text)
			}
			got[l.Path] = "error"
			if l.Error == "" {
				got[l.Path] = fmt.Sprint(l.Result)
			}
		}
	}
	return got
}

func TestEachImageIsReportedOnceDespiteCrashes(t *testing.T) {
	// Every image in step 2 is corrupt, and the last step is padded.
	images, want := writeImages(t, 6*globalBatch+1, func(i int) bool { return i%17 == 0 || i/globalBatch == 2 })
	out := filepath.Join(t.TempDir(), "out")
	runInference(t, images, out, 2, "1:0")
	runInference(t, images, out, 4, "3:3")
	var saved struct{ Cursor struct{ Step int } }
	text, err := os.ReadFile(filepath.Join(out, "checkpoint.json"))
	must(t, err)
	must(t, json.Unmarshal(text, &saved))
	if saved.Cursor.Step < 2 || saved.Cursor.Step > 3 { // rank 0 may be stopped before it has saved step 2
		t.Fatalf("after a kill in step 3, the checkpoint has step %d", saved.Cursor.Step)
	}
	torn, err := os.OpenFile(rankFile(out, 3), os.O_WRONLY|os.O_APPEND, 0)
	must(t, err)
	_, err = torn.WriteString(`{"path":"half a li`)
	must(t, err)
	must(t, torn.Close())
	for _, ranks := range []int{3, 1} { // the second run has nothing left to do
		runInference(t, images, out, ranks, "")
		if got := readPredictions(t, out); !maps.Equal(got, want) {
			t.Fatalf("after the run on %d ranks, the output has\n%v\nwant\n%v", ranks, got, want)
		}
	}
}

// TestResumesReleasedDirectory resumes testdata/930686b6, which that release wrote on two ranks before it was killed in
// step 1. The images' directory is renamed to /corpus/images in its lines.
func TestResumesReleasedDirectory(t *testing.T) {
	images, all := writeImages(t, 2*globalBatch+1, func(i int) bool { return i%17 == 0 })
	want := map[string]string{}
	for i, path := range slices.Sorted(maps.Keys(all)) {
		prediction := all[path]
		if isCommitted := i < globalBatch; isCommitted {
			path = "/corpus/images/" + filepath.Base(path)
		}
		want[path] = prediction
	}
	out := t.TempDir()
	must(t, os.CopyFS(out, os.DirFS("testdata/930686b6")))
	runInference(t, images, out, 3, "")
	if got := readPredictions(t, out); !maps.Equal(got, want) {
		t.Errorf("the output has\n%v\nwant\n%v", got, want)
	}
}

func TestInferenceWithFewOrNoReadableImages(t *testing.T) {
	for _, c := range []struct {
		name    string
		images  int
		damaged bool
	}{{"only damaged images", globalBatch + 5, true}, {"fewer images than ranks", 1, false}} {
		t.Run(c.name, func(t *testing.T) {
			images, want := writeImages(t, c.images, func(int) bool { return c.damaged })
			out := t.TempDir()
			runInference(t, images, out, 2, "")
			if got := readPredictions(t, out); !maps.Equal(got, want) {
				t.Errorf("the output has\n%v\nwant\n%v", got, want)
			}
		})
	}
}

func TestNonEmptyOutputDirectoryIsRejected(t *testing.T) {
	images, _ := writeImages(t, 2, func(int) bool { return false })
	out := t.TempDir()
	must(t, os.WriteFile(rankFile(out, 0), []byte("{}\n"), 0o666))
	err := run(t.Context(), images, out, meanColor)
	if err == nil || !strings.Contains(err.Error(), "use an empty output directory") {
		t.Errorf("the error is %v, want advice to use an empty directory", err)
	}
}
