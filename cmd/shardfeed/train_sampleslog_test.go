//go:build !race

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Each rank logs one line per step, even for a step in which it received no samples.
func TestSamplesLogIncludesEmptySteps(t *testing.T) {
	t.Parallel()
	logs := t.TempDir()
	mustTrain(t, writeSmallDataset(t), "--tail", "uneven", "--nproc", "4", "--global-batch", "127", "--samples-log", logs) // 509 = 4·127 + 1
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

// --samples-log does not modify unrelated files, even if the directory name contains glob characters.
func TestSamplesLogPreservesUnrelatedFiles(t *testing.T) {
	t.Parallel()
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
	data := writeSmallDataset(t)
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
