// Package probe finds out which libraries and GPUs a machine has. It loads libraries in
// another process, since a broken library may hang or crash.
package probe

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/shards/images"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// Finding is what a library reports about itself.
type Finding struct {
	Version string   `json:"version"`
	Devices []string `json:"devices,omitempty"`
	Ranks   int      `json:"ranks,omitempty"` // how many of the Devices can train together
	Log     string   `json:"-"`               // the output on standard error
}

// answer is the output of the other process.
type answer struct {
	Finding
	Error string `json:"error,omitempty"`
}

// Library loads a library and returns what it reports. The names are cuda, nccl, cublas,
// openblas, turbojpeg, deflate, webp, and products for the library that multiplies matrices.
// The name kernel runs one on a GPU, and reports what multiplies matrices there. Only cuda and
// kernel start the driver.
//
// It runs "shardfeed doctor --probe NAME", which calls Answer.
func Library(name string) (Finding, error) {
	self, err := os.Executable()
	if err != nil {
		return Finding{}, err
	}
	return ask(self, "doctor", "--probe", name)
}

// ask runs a program and decodes its answer.
func ask(program string, args ...string) (Finding, error) {
	// The driver takes seconds for each GPU without persistence mode, and compiles the kernels once.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if ctx.Err() != nil {
		return Finding{}, errors.New("timed out while loading the shared library in a subprocess")
	}
	var a answer
	if err == nil {
		err = json.Unmarshal(out, &a)
	}
	if err != nil {
		return Finding{}, fmt.Errorf("failed to load the shared library in a test subprocess: %w; subprocess output: %s", err, strings.TrimSpace(string(out)+stderr.String()))
	}
	a.Log = strings.TrimSpace(stderr.String())
	if a.Error != "" {
		return a.Finding, errors.New(a.Error)
	}
	return a.Finding, nil
}

// Answer loads a library in this process, and writes the result for Library.
func Answer(w io.Writer, name string) error {
	var a answer
	var err error
	switch name {
	case "products":
		err = nn.SetBLAS(os.Getenv("SHARDFEED_BLAS"), 1)
		a.Version = nn.BLAS()
	case "openblas":
		err = nn.SetBLAS("openblas", 1)
		a.Version = nn.BLAS()
	case "turbojpeg":
		a.Version, err = images.Library()
	case "deflate":
		a.Version, err = images.PNGLibrary()
	case "webp":
		a.Version, err = images.WebPLibrary()
	case "cuda":
		a.Finding, err = inspectDriver()
	case "kernel":
		log.SetFlags(0) // the report quotes the warnings
		a.Version, err = runKernel()
	case "nccl":
		if a.Version, err = nccl.Version(); err == nil {
			a.Version += ", " + nccl.Library()
		}
	case "cublas":
		a.Version, err = cublasVersion()
	default:
		err = fmt.Errorf("unknown library %q", name)
	}
	if err != nil {
		a.Error = err.Error()
	}
	return json.NewEncoder(w).Encode(a)
}
