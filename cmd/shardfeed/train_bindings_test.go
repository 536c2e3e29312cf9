//go:build cuda

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
)

// A pure Go build produces exactly the same training losses as a build with -tags cuda, because the tag only changes
// how the CUDA libraries are called.
func TestGPULossesMatchWithAndWithoutCgo(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("it needs the simulated driver")
	}
	t.Parallel()
	plain := filepath.Join(t.TempDir(), "shardfeed")
	build := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-tags=", "-ldflags=-s", "-o", plain, ".")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	data := writeSmallDataset(t)
	for _, gpus := range []int{2, 8} {
		lossesWith := func(program string) []float64 {
			cmd := exec.CommandContext(t.Context(), program, "train", "--data", data, "--device", "cuda", "--steps", "6", "--epochs", "8", "--global-batch", "32", "--json")
			cmd.Env = append(os.Environ(), fmt.Sprint("SIM_DEVICES=", gpus))
			var stderr strings.Builder
			cmd.Stderr = &stderr
			out, err := cmd.Output()
			if err != nil {
				t.Fatalf("%s on %d GPUs: %v\n%s", program, gpus, err, &stderr)
			}
			losses, s := parseLosses(t, string(out))
			if len(losses) != 6 || s.World != gpus || s.Device != "cudasim device 0" {
				t.Fatalf("%s on %d GPUs: %d losses, and the summary %+v", program, gpus, len(losses), s)
			}
			return append(losses, s.Loss)
		}
		if got, want := lossesWith(plain), lossesWith("shardfeed"); !slices.Equal(got, want) {
			t.Errorf("%d GPUs: the losses are %v without the tag, and %v with it", gpus, got, want)
		}
	}
}
