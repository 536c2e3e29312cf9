package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// deviceFlag is --device: auto, cpu or cuda.
type deviceFlag string

var devices = []string{"auto", "cpu", "cuda"}

func (d *deviceFlag) String() string { return string(*d) }

func (d *deviceFlag) Type() string { return "name" }

func (d *deviceFlag) Set(name string) error {
	if !slices.Contains(devices, name) {
		return fmt.Errorf("use one of %s; CUDA_VISIBLE_DEVICES selects the GPUs", strings.Join(devices, ", "))
	}
	*d = deviceFlag(name)
	return nil
}

// chosen is a choice between CPUs and GPUs, and the reason for it.
type chosen struct {
	gpu bool
	why string
}

func (c chosen) kind() string {
	if c.gpu {
		return "cuda"
	}
	return "cpu"
}

// choose chooses the device for ranks that this process starts: here of them, out
// of world in all. For auto it chooses GPUs if each rank can have one and NCCL
// connects them.
func (d deviceFlag) choose(here, world int) (chosen, error) {
	if d == "cpu" {
		return chosen{why: "--device cpu"}, nil
	}
	n, err := countGPUs()
	if err == nil && here > n {
		err = fmt.Errorf("%d ranks on a machine with %d: each rank needs a GPU of its own", here, n)
	}
	if err == nil {
		err = checkGPUs(here)
	}
	if err == nil && world > 1 {
		err = checkNCCL()
	}
	return d.decide(n, here, err)
}

// checkGPUs returns an error if one of the first n GPUs can't be used.
func checkGPUs(n int) error {
	for localRank := range n {
		if _, err := gpuOf(localRank); err != nil {
			return err
		}
	}
	return nil
}

// decide chooses GPUs, unless err says why they can't be used. This process sees n
// of them, and here ranks are on its machine.
func (d deviceFlag) decide(n, here int, err error) (chosen, error) {
	switch {
	case err == nil:
		why := fmt.Sprintf("GPUs that this process sees: %d", n)
		if missing := checkNCCL(); n > here && missing != nil {
			why += fmt.Sprintf("; ranks on more than one of them need NCCL: %v", missing)
		}
		return chosen{true, why}, nil
	case d == "cuda":
		return chosen{}, fmt.Errorf("--device cuda: %w; run shardfeed doctor for details", err)
	default:
		return chosen{why: fmt.Sprintf("no GPU: %v", err)}, nil
	}
}

// ranks returns the default number of ranks on GPUs, or 0 if there are none to
// use.
func (d deviceFlag) ranks() int {
	if d == "cpu" {
		return 0
	}
	n, err := countGPUs()
	if err == nil && n > 1 && d == "auto" && checkNCCL() != nil {
		n = 1
	}
	if d == "auto" && checkGPUs(n) != nil {
		return 0
	}
	return n
}

// errNoTag is the error of GPU functions in the default build.
var errNoTag = errors.New("this program was built without -tags cuda")

// backend is what a rank trains with: a device, and a group of ranks on devices
// of the same kind.
type backend struct {
	chosen
	name, blas string
	device     pinned.Device // nil for CPUs
	group      trainer.Group
	model      func(net []nn.Layer) classifier
	overflows  func(ctx context.Context) (int, error) // counts gradients that overflowed bfloat16; nil for CPUs
	close      func() error
}

func (b backend) overflowed(ctx context.Context) (int, error) {
	if b.overflows == nil {
		return 0, nil
	}
	return b.overflows(ctx)
}

// classifier is the model of a run.
type classifier interface {
	loop.Model
	// StepEmpty takes part in a step for which this rank has no samples.
	StepEmpty(ctx context.Context, ready func(param int)) error
}

// joinCPUs joins the group of ranks on CPUs, of this machine or of several.
func joinCPUs(ctx context.Context, o *trainOptions, world rendezvous.World) (backend, error) {
	if o.gradDtype != dtypes[0] {
		return backend{}, cli.Usagef("--grad-dtype %s is for GPUs: on CPUs gradients are %s", o.gradDtype, dtypes[0])
	}
	threads, _ := strconv.Atoi(os.Getenv("OMP_NUM_THREADS")) // launchers set it to 1 for several ranks
	if threads < 1 && world.LocalSize == 1 {
		threads = runtime.GOMAXPROCS(0)
	}
	if err := nn.SetBLAS(os.Getenv("SHARDFEED_BLAS"), threads); err != nil {
		return backend{}, err
	}
	var g trainer.Group
	var err error
	if 0 < world.LocalSize && world.LocalSize < world.Size {
		g, err = joinMachines(ctx, o.timeout, world)
	} else {
		g, err = local.Config{Timeout: o.timeout}.Join(ctx, world)
	}
	return backend{
		name: "cpu", blas: nn.BLAS(), group: g, close: func() error { return nil },
		model: func(net []nn.Layer) classifier { return &nn.Classifier{Net: net} },
	}, err
}
