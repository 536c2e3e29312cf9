// Package device selects CPU or GPU training for the train command, and joins the matching process group using
// package backend. "--device auto" selects GPUs only in builds with the cuda tag.
package device

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
)

// Flag is the value of --device: auto, cpu or cuda.
type Flag string

var devices = []string{"auto", "cpu", "cuda"}

// String implements pflag.Value.
func (d *Flag) String() string { return string(*d) }

// Type implements pflag.Value.
func (d *Flag) Type() string { return "name" }

// Set implements pflag.Value.
func (d *Flag) Set(name string) error {
	if !slices.Contains(devices, name) {
		return fmt.Errorf("device must be one of %s; use CUDA_VISIBLE_DEVICES to select specific GPUs", strings.Join(devices, ", "))
	}
	*d = Flag(name)
	return nil
}

// mayUseGPUs reports whether d allows training on GPUs. "auto" does so only in builds with the cuda tag.
func (d Flag) mayUseGPUs() bool { return d == "cuda" || d == "auto" && backend.DefaultGPU }

// whyNoGPUs returns the reason for training on CPUs if d does not allow GPUs.
func (d Flag) whyNoGPUs() string {
	if d == "cpu" {
		return "--device cpu"
	}
	return "GPUs are only used with --device cuda"
}

// SuggestCUDA prints a hint about --device cuda if "auto" means CPU in this build but an NVIDIA driver is installed.
// It does not initialize the driver, which can take seconds.
func (d Flag) SuggestCUDA() {
	if d != "auto" || d.mayUseGPUs() {
		return
	}
	if _, err := nvidia.Driver(); err == nil {
		cli.Logf("training on CPUs although an NVIDIA driver is installed; add --device cuda to use GPUs")
	}
}

// Choice records whether training uses GPUs, and why.
type Choice struct {
	GPU    bool
	Reason string
}

// Kind returns cpu or cuda.
func (c Choice) Kind() string {
	if c.GPU {
		return "cuda"
	}
	return "cpu"
}

// Choose selects the device for a job with worldSize ranks, of which localRanks run on this machine. If "auto" allows
// GPUs, it selects them provided that each rank can have one and, for multiple ranks, NCCL is available.
func (d Flag) Choose(localRanks, worldSize int) (Choice, error) {
	if !d.mayUseGPUs() {
		return Choice{Reason: d.whyNoGPUs()}, nil
	}
	n, err := countGPUs()
	if err == nil && localRanks > n {
		err = fmt.Errorf("the number of ranks on this machine (%d) exceeds the number of GPUs (%d); "+
			"each rank requires its own GPU", localRanks, n)
	}
	if err == nil {
		err = checkGPUs(localRanks)
	}
	if err == nil && worldSize > 1 {
		err = checkNCCL()
	}
	return d.decide(n, localRanks, err)
}

// checkGPUs returns an error if one of the first n GPUs can't be used.
func checkGPUs(n int) error {
	for localRank := range n {
		if _, err := gpuUUID(localRank); err != nil {
			return err
		}
	}
	return nil
}

// decide selects GPUs if gpuErr is nil. Otherwise it falls back to the CPU, or returns an error if d is "cuda".
// numGPUs is the number of GPUs visible to this process, and localRanks is the number of ranks on this machine.
func (d Flag) decide(numGPUs, localRanks int, gpuErr error) (Choice, error) {
	switch {
	case gpuErr == nil:
		reason := fmt.Sprintf("GPUs visible to this process: %d", numGPUs)
		if physical, err := gpu.Count(); err == nil && physical < numGPUs {
			reason += fmt.Sprintf(" (MIG instances; physical GPUs: %d)", physical)
		}
		if ncclErr := checkNCCL(); numGPUs > localRanks && ncclErr != nil {
			reason += fmt.Sprintf("; using more than one GPU requires NCCL: %v", ncclErr)
		}
		return Choice{true, reason}, nil
	case d == "cuda":
		return Choice{}, fmt.Errorf("--device cuda: %w; run shardfeed doctor for details", gpuErr)
	default:
		return Choice{Reason: fmt.Sprintf("no GPU: %v", gpuErr)}, nil
	}
}

// DefaultRanks returns the default number of ranks for GPU training, or 0 if no GPUs can be used.
func (d Flag) DefaultRanks() int {
	if !d.mayUseGPUs() {
		return 0
	}
	n, err := gpu.Count()
	if d != "auto" {
		return n
	}
	hasMultipleGPUs := err == nil && n > 1
	if hasMultipleGPUs && checkNCCL() != nil {
		n = 1
	}
	if checkGPUs(n) != nil {
		return 0
	}
	return n
}
