package gpu

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/trainer"
)

var errNoParams = errors.New("gpu: the network has no parameters")

func isTrainable(p *trainer.Param) bool { return p.Role == trainer.Trained }

// checkAllocated returns an error if any parameter's values have not been allocated.
func checkAllocated(params []*trainer.Param) error {
	for _, p := range params {
		if p.Value.Len() != p.Len() {
			return fmt.Errorf("gpu: parameter %s is not initialized; "+
				"add all layers to the model's Net, then call trainer.New or trainer.Load", p.Name)
		}
	}
	return nil
}

// checkGradients returns an error if any trainable parameter lacks a gradient buffer on the GPU.
func checkGradients(params []*trainer.Param) error {
	for _, p := range params {
		if isTrainable(p) && (p.Grad.Device() == nil || p.Grad.Len() != p.Len()) {
			return fmt.Errorf("gpu: trainable parameter %s has no gradient buffer on the GPU; "+
				"call trainer.New with an NCCL group after marking the parameter as trainable (set KeepWeights to keep the current weights)", p.Name)
		}
	}
	return nil
}

// trainsOnHost reports whether params includes trainable parameters and all of their gradients are in host memory.
// That is the case after trainer.New with a CPU process group, but not after trainer.Load, which allocates no
// gradients.
func trainsOnHost(params []*trainer.Param) bool {
	lacksHostGrad := func(p *trainer.Param) bool { return isTrainable(p) && len(p.Grad.Host) == 0 }
	return slices.ContainsFunc(params, isTrainable) && !slices.ContainsFunc(params, lacksHostGrad)
}

// moveToGPU moves any parameters that are in host memory to the GPU e. If e is nil, it uses the GPU that already
// holds the other parameters. It returns the Engine that it used.
func moveToGPU(params []*trainer.Param, e *Engine) (*Engine, error) {
	if len(params) == 0 {
		return nil, errNoParams
	}
	for _, p := range params {
		owner, ok := p.Value.Device().(*Engine)
		if !ok {
			continue
		}
		e = cmp.Or(e, owner)
		if owner != e {
			return nil, fmt.Errorf("gpu: parameter %s belongs to a different Engine (GPU) than the rest of the model; "+
				"do not share layers between models on different Engines", p.Name)
		}
	}
	if e == nil {
		return nil, errors.New("gpu: the model's parameters are in host memory; " +
			"set Classifier.Engine to move them to a GPU, or call trainer.New with an NCCL group")
	}
	for _, p := range params {
		if p.Value.Device() != nil {
			continue
		}
		values, err := e.Alloc(p.Len())
		if err == nil {
			err = values.Write(p.Value.Host)
		}
		if err != nil {
			return nil, fmt.Errorf("gpu: failed to move parameter %s to the GPU: %w", p.Name, err)
		}
		p.Value = values
		p.Grad = trainer.Floats{}
	}
	return e, nil
}
