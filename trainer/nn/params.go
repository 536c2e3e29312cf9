package nn

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/trainer"
)

func trained(p *trainer.Param) bool { return p.Role == trainer.Trained }

// paramsOf returns the parameters of all layers in order of use. It skips nil
// layers, which checkLayers reports.
func paramsOf(net []Layer) []*trainer.Param {
	var params []*trainer.Param
	for _, l := range net {
		if !isNil(l) {
			params = append(params, l.Params()...)
		}
	}
	return params
}

// paramList remembers the parameters of some layers. The program may replace a
// layer at any time, so the list is compared with the layers at each use.
type paramList struct{ list []*trainer.Param }

// of returns the parameters of nets in order of use. If they are the same as in
// the last call, it returns the same slice, and neither allocates nor writes.
func (c *paramList) of(nets ...[]Layer) []*trainer.Param {
	if !c.matches(nets) {
		c.list = paramsOf(slices.Concat(nets...))
	}
	return c.list
}

func (c *paramList) matches(nets [][]Layer) bool {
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

// paramFields are the fields of a layer that determine its parameters.
type paramFields struct {
	name            string
	in, out, kernel int
	noBias          bool
}

// ownParams holds the parameters of one layer. They follow the layer's fields,
// which the program may change after it has called Params.
type ownParams struct {
	params  []*trainer.Param
	madeFor paramFields
}

// outdated reports whether the parameters don't fit the fields.
func (o *ownParams) outdated(fields paramFields) bool {
	return o.params == nil || o.madeFor != fields
}

// replace sets new parameters. They take over the roles of the old ones, and
// also their values if only the name has changed.
func (o *ownParams) replace(fields paramFields, params []*trainer.Param) {
	o.madeFor.name = fields.name
	for i, old := range o.params[:min(len(o.params), len(params))] {
		params[i].Role = old.Role
		if o.madeFor == fields {
			name := params[i].Name
			*params[i] = *old
			params[i].Name = name
		}
	}
	o.params = params
	o.madeFor = fields
}

// newParam returns a trained parameter. A negative size becomes 0, so that
// trainer.New can allocate it and the layer can report it.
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

// checkGradients returns an error unless all trained params have memory for
// their gradient.
func checkGradients(params []*trainer.Param) error {
	for _, p := range params {
		if trained(p) && len(p.Grad.Host) != p.Len() {
			return fmt.Errorf("nn: trainable parameter %s has no gradient buffer; "+
				"call trainer.New before Step to allocate it (set trainer.Config.KeepWeights to keep the current weights)", p.Name)
		}
	}
	return nil
}
