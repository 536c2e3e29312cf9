package nn

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/trainer"
)

func isTrainable(p *trainer.Param) bool { return p.Role == trainer.Trained }

// collectParams returns the parameters of all layers in net, in order. It skips nil layers, leaving it to checkLayers
// to report them.
func collectParams(net []Layer) []*trainer.Param {
	var params []*trainer.Param
	for _, l := range net {
		if !isNil(l) {
			params = append(params, l.Params()...)
		}
	}
	return params
}

// paramCache caches the combined parameter list of a sequence of layers. The cache is revalidated on every access,
// because the program may replace a layer at any time.
type paramCache struct{ list []*trainer.Param }

// get returns the parameters of all layers in nets, in order. If they are unchanged since the last call, it returns
// the cached slice without allocating or modifying c.
func (c *paramCache) get(nets ...[]Layer) []*trainer.Param {
	if !c.matches(nets) {
		c.list = collectParams(slices.Concat(nets...))
	}
	return c.list
}

func (c *paramCache) matches(nets [][]Layer) bool {
	rest := c.list
	for _, net := range nets {
		for _, l := range net {
			if isNil(l) {
				continue
			}
			params := l.Params()
			if len(params) > len(rest) || !slices.Equal(params, rest[:len(params)]) {
				return false
			}
			rest = rest[len(params):]
		}
	}
	return len(rest) == 0
}

// paramSpec holds the layer settings that determine the names and shapes of a layer's parameters.
type paramSpec struct {
	name            string
	in, out, kernel int
	noBias          bool
}

// layerParams holds a layer's parameters and the settings that they were created from, so that they can be recreated
// if the program changes the layer's fields.
type layerParams struct {
	params []*trainer.Param
	spec   paramSpec
}

// isStale reports whether the parameters have not been created yet, or were created from a different spec.
func (o *layerParams) isStale(spec paramSpec) bool {
	return o.params == nil || o.spec != spec
}

// replace installs params, created from spec, as the layer's parameters. They inherit the roles of the old
// parameters. If only the layer's name has changed, they also inherit the values.
func (o *layerParams) replace(spec paramSpec, params []*trainer.Param) {
	o.spec.name = spec.name
	for i, old := range o.params[:min(len(o.params), len(params))] {
		params[i].Role = old.Role
		if o.spec == spec {
			name := params[i].Name
			*params[i] = *old
			params[i].Name = name
		}
	}
	o.params = params
	o.spec = spec
}

// newParam returns a trainable parameter. Negative dimensions are clamped to 0, so that allocation in trainer.New
// succeeds and the layer can report a clear error later.
func newParam(name string, shape ...int) *trainer.Param {
	p := &trainer.Param{Name: name, Shape: make([]int, len(shape))}
	for i, size := range shape {
		p.Shape[i] = max(size, 0)
	}
	return p
}

// checkValues returns an error unless all params have values in host memory.
func checkValues(params []*trainer.Param) error {
	for _, p := range params {
		if p.Value.Device() != nil {
			return fmt.Errorf("nn: parameter %s is on a GPU, but this model runs on the CPU; "+
				"use Backend.Model, gpu.Classifier or a CPU process group", p.Name)
		}
		if p.Value.Len() != p.Len() {
			return fmt.Errorf("nn: parameter %s is not initialized (it has shape %v but holds %d values); "+
				"add all layers to the model's Net, then call trainer.New or trainer.Load", p.Name, p.Shape, p.Value.Len())
		}
	}
	return nil
}

// checkGradients returns an error if any trainable parameter lacks a gradient buffer in host memory.
func checkGradients(params []*trainer.Param) error {
	for _, p := range params {
		if isTrainable(p) && len(p.Grad.Host) != p.Len() {
			return fmt.Errorf("nn: trainable parameter %s has no gradient buffer; "+
				"call trainer.New before Step to allocate it (set trainer.Config.KeepWeights to keep the current weights)", p.Name)
		}
	}
	return nil
}
