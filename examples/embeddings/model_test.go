package main

import (
	"cmp"
	"flag"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"
)

// This file runs the example with the real model, and compares it with testdata/embed.py.

var downloads = flag.String("downloads", "", `the directory that ".ci/install.sh embeddings" prints`)

func TestVectorsMatchPython(t *testing.T) {
	texts := prose(t, 150)
	corpus := writeCorpus(t, texts)
	got, _ := runExample(t, corpus)
	want, _ := runPython(t, corpus, 8)
	compareOutputs(t, got, want, len(texts))
}

// BenchmarkAgainstPython times whole programs, and reports the example's speed relative to Python's best batch size.
func BenchmarkAgainstPython(b *testing.B) {
	texts := prose(b, 1000)
	var goTime time.Duration
	pythonTime := map[int]time.Duration{} // by batch size
	for b.Loop() {
		corpus := writeCorpus(b, texts) // a new file, which is not in shardfeed's cache
		got, elapsed := runExample(b, corpus)
		goTime += elapsed
		for _, batchSize := range []int{8, 32} {
			want, elapsed := runPython(b, corpus, batchSize)
			pythonTime[batchSize] += elapsed
			compareOutputs(b, got, want, len(texts))
		}
	}
	bestPythonTime := min(pythonTime[8], pythonTime[32])
	rows := float64(b.N * len(texts))
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(rows/goTime.Seconds(), "go-rows/s")
	b.ReportMetric(rows/bestPythonTime.Seconds(), "python-rows/s")
	b.ReportMetric(bestPythonTime.Seconds()/goTime.Seconds(), "speedup")
}

// prose returns n texts: an empty one, the tokenizer's difficult cases, and paragraphs of shardfeed's manual.
func prose(t testing.TB, n int) []string {
	texts := []string{""}
	for _, c := range readJSONLines[tokenCase](t, "testdata/tokens.jsonl") {
		texts = append(texts, c.Text)
	}
	pages, err := filepath.Glob("../../docs/*/*.md")
	check(t, err)
	for _, page := range pages {
		content, err := os.ReadFile(page)
		check(t, err)
		texts = append(texts, strings.Split(string(content), "\n\n")...)
	}
	if len(texts) < n {
		t.Fatalf("found %d texts, want %d", len(texts), n)
	}
	return texts[:n]
}

// downloaded returns the path in the -downloads directory that matches pattern. Without that flag, it skips the test.
func downloaded(t testing.TB, pattern string) string {
	if *downloads == "" {
		t.Skip(`it needs the real model; pass -downloads "$(.ci/install.sh embeddings)", as .ci/run --nightly does`)
	}
	paths, err := filepath.Glob(filepath.Join(*downloads, pattern))
	check(t, err)
	if len(paths) == 0 {
		t.Fatalf("%s does not contain %s", *downloads, pattern)
	}
	return paths[0]
}

func runExample(t testing.TB, corpus string) (out string, elapsed time.Duration) {
	out = t.TempDir()
	cmd := exec.Command(os.Args[0], "-model", downloaded(t, "minilm"), "-runtime", downloaded(t, "onnxruntime/capi/libonnxruntime.*"),
		"-threads", strconv.Itoa(runtime.GOMAXPROCS(0)), corpus, out)
	cmd.Env = append(os.Environ(), mainVariable+"=1")
	return out, timeCommand(t, cmd)
}

func runPython(t testing.TB, corpus string, batchSize int) (out string, elapsed time.Duration) {
	out = t.TempDir()
	cmd := exec.Command(cmp.Or(os.Getenv("SHARDFEED_PYTHON"), "python3"), "testdata/embed.py", downloaded(t, "minilm"),
		corpus, filepath.Join(out, "python.jsonl"), strconv.Itoa(runtime.GOMAXPROCS(0)), strconv.Itoa(batchSize))
	cmd.Env = append(os.Environ(), "PYTHONPATH="+*downloads)
	return out, timeCommand(t, cmd)
}

func timeCommand(t testing.TB, cmd *exec.Cmd) time.Duration {
	start := time.Now()
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, output)
	}
	return time.Since(start)
}

// compareOutputs checks that two output directories have the same errors, and the same vectors except for rounding.
func compareOutputs(t testing.TB, gotDir, wantDir string, rows int) {
	wantLines := readOutput(t, wantDir, rows)
	for row, got := range readOutput(t, gotDir, rows) {
		want := wantLines[row]
		if got.Error != want.Error || len(got.Vector) != len(want.Vector) {
			t.Fatalf("got %+v, want %+v", got, want)
		}
		var distance float64
		for i := range got.Vector {
			distance = math.Hypot(distance, float64(got.Vector[i]-want.Vector[i]))
		}
		if distance > 1e-3 { // for unit vectors, a cosine similarity of 0.9999995
			t.Errorf("the vector of row %d has a distance of %g from Python's", row, distance)
		}
	}
}
