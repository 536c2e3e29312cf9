// Package probe detects the libraries and GPUs available on this machine. It loads each library in a subprocess,
// because a broken library may hang or crash.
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

	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// Result holds the information obtained by loading a library.
type Result struct {
	Version string   `json:"version"`
	Devices []string `json:"devices,omitempty"`
	Ranks   int      `json:"ranks,omitempty"` // number of Devices that can be used together in one job
	Log     string   `json:"-"`               // standard error output of the subprocess
}

// response is the JSON message that the probe subprocess writes to standard output.
type response struct {
	Result
	Error string `json:"error,omitempty"`
}

// Library loads the named library in a subprocess and returns information about it. Valid names are "cuda", "nccl",
// "cublas", "cudnn", "openblas", "turbojpeg", "deflate" and "webp". In addition, "products" selects the CPU's matrix
// multiplication library, and "kernel" runs a test kernel on a GPU and reports the matrix multiplication
// implementation used there. Only "cuda" and "kernel" initialize the GPU driver.
//
// The subprocess is "shardfeed doctor --probe NAME", which calls Respond.
func Library(name string) (Result, error) {
	self, err := os.Executable()
	if err != nil {
		return Result{}, err
	}
	return runProbe(self, "doctor", "--probe", name)
}

// runProbe runs program as a subprocess and decodes its JSON response.
func runProbe(program string, args ...string) (Result, error) {
	// Without persistence mode, the driver takes seconds to initialize each GPU. It also compiles the kernels on
	// first use.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if ctx.Err() != nil {
		return Result{}, errors.New("timed out while loading the shared library in a subprocess")
	}
	var a response
	if err == nil {
		err = json.Unmarshal(out, &a)
	}
	if err != nil {
		return Result{}, fmt.Errorf("failed to load the shared library in a test subprocess: %w; subprocess output: %s",
			err, strings.TrimSpace(string(out)+stderr.String()))
	}
	a.Log = strings.TrimSpace(stderr.String())
	if a.Error != "" {
		return a.Result, errors.New(a.Error)
	}
	return a.Result, nil
}

// Respond implements the subprocess started by Library. It loads the named library in the current process and writes
// the result to w as JSON.
func Respond(w io.Writer, name string) error {
	var a response
	var err error
	switch name {
	case "products":
		err = nn.SetBLAS(os.Getenv("SHARDFEED_BLAS"), 1)
		a.Version = nn.BLAS()
	case "openblas":
		err = nn.SetBLAS("openblas", 1)
		a.Version = nn.BLAS()
	case "turbojpeg":
		a.Version, err = images.JPEGLibrary()
	case "deflate":
		a.Version, err = images.PNGLibrary()
	case "webp":
		a.Version, err = images.WebPLibrary()
	case "cuda":
		a.Result, err = inspectDriver()
	case "kernel":
		log.SetFlags(0) // omit timestamps, because logged warnings appear in the report
		a.Version, err = runTestKernel()
	case "nccl":
		if a.Version, err = nccl.Version(); err == nil {
			a.Version += ", " + nccl.Library()
		}
	case "cublas":
		a.Version, err = libraryVersion(nvidia.CuBLAS(), "cublasGetProperty")
	case "cudnn":
		a.Version, err = libraryVersion(nvidia.CuDNN(), "cudnnGetProperty")
	default:
		err = fmt.Errorf("unknown library %q", name)
	}
	if err != nil {
		a.Error = err.Error()
	}
	return json.NewEncoder(w).Encode(a)
}
