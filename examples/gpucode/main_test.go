package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/sampler"
)

// TestMain also fails if the simulator finds unordered work or leaked resources.
func TestMain(m *testing.M) { os.Exit(cudasim.Main(m)) }

// requireGPU skips the test if there is neither a real nor a simulated GPU.
func requireGPU(t *testing.T) {
	if n, _ := cuda.Count(); n == 0 && !cudasim.Present() {
		t.Skip("there is no GPU; run the test with internal/cudasim/run")
	}
}

const wantOutput = `[1 2 3 4 5 6 7 8]
[1 2 3 4 5 6 7 8]
[1 2 3 4 5 6 7 8]
{"Row":0,"Class":1}
{"Row":1,"Class":0}
{"Row":2,"Class":0}
{"Row":3,"Class":1}
{"Row":4,"Class":0}
`

func TestGuideShowsOutput(t *testing.T) {
	page, err := os.ReadFile("../../docs/guides/gpu-go.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(page), "```text\n"+wantOutput+"```") {
		t.Errorf("the guide does not show this output:\n%s", wantOutput)
	}
}

func TestOutput(t *testing.T) {
	requireGPU(t)
	var output strings.Builder
	if err := run(t.Context(), t.TempDir(), &output); err != nil {
		t.Fatal(err)
	}
	if got := output.String(); got != wantOutput {
		t.Errorf("got:\n%swant:\n%s", got, wantOutput)
	}
}

// The guide says that Retain and Column panic on a batch in GPU memory.
func TestDeviceBatchCannotBeRetainedOrRead(t *testing.T) {
	requireGPU(t)
	device, err := cuda.Open(0)
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	share := sampler.Distributed{Order: sampler.Sequential(batchSize), Global: batchSize}
	feeder := pinned.NewFeeder(loader.New(share.Batches(), readNumbers, loader.Config{}).Epochs, device, pinned.FeederConfig{})
	defer feeder.Close()
	for b, err := range feeder.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		for name, call := range map[string]func(){"Retain": b.Retain, "Column": func() { b.Column("x") }} {
			if got := panicMessage(call); !strings.Contains(got, "device memory") {
				t.Errorf("%s: got the panic %s, want one that mentions device memory", name, got)
			}
		}
	}
	if steps := feeder.Stats().Steps; steps != 1 {
		t.Errorf("got %d batches, want 1", steps)
	}
}

func panicMessage(f func()) (message string) {
	defer func() { message = fmt.Sprint(recover()) }()
	f()
	return ""
}
