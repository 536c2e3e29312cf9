package nn

import (
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/trainer"
)

// Check returns an error if net uses a layer or parameter twice, or if a layer
// does not accept the shape of its input. The input argument is the shape of one row, such as
// [3 32 32]. The shapes after a layer from another package are not checked.
//
// [Classifier] and [Regressor] make these checks themselves. Check is for models
// that run the layers in another way, as on a GPU.
func Check(net []Layer, input []int) error {
	err := checkLayers(net)
	if err != nil {
		return err
	}
	_, err = outputOf(net, shapeOf(input))
	return err
}

// shaped is a layer of this package.
type shaped interface {
	// name returns the name for errors.
	name() string
	// output returns the shape of the output. It returns an error if the layer
	// can't take in, or if its fields are invalid.
	output(in shape) (shape, error)
}

// outputOf returns the shape of the output of net.
func outputOf(net []Layer, in shape) (shape, error) {
	for _, l := range net {
		out, err := outputOfLayer(l, in)
		if err != nil {
			return shape{}, err
		}
		if out.values == 0 {
			out = shape{} // it depends on an unknown shape
		}
		in = out
	}
	return in, nil
}

// outputOfLayer names the types, since a layer that embeds one is shaped too, but
// may have another output.
func outputOfLayer(l Layer, in shape) (shape, error) {
	switch l := l.(type) {
	case *Linear, *Conv2D, *BatchNorm, *ReLU, *Dropout, *MaxPool2D, *GlobalAvgPool:
		return l.(shaped).output(in)
	case *Sequential:
		return outputOf(l.Net, in)
	case *Residual:
		return l.output(in)
	}
	return shape{}, nil
}

// checkLayers returns an error if net uses a layer or a parameter twice.
func checkLayers(net []Layer) error {
	seen := map[Layer]bool{}
	err := walk(net, func(l Layer) error {
		t := reflect.TypeOf(l)
		if t.Kind() != reflect.Pointer || !canRemember(t.Elem()) {
			return nil // it has no state of its own
		}
		if seen[l] {
			return usedTwice(nameOf(l))
		}
		seen[l] = true
		return nil
	})
	if err != nil {
		return err
	}
	used := map[*trainer.Param]bool{}
	for _, p := range paramsOf(net) {
		if used[p] {
			return fmt.Errorf("nn: parameter %s is used twice; sharing parameters between layers is not supported", p.Name)
		}
		used[p] = true
	}
	return walk(net, func(l Layer) error {
		for _, p := range innerParams(l) {
			if !used[p] {
				return fmt.Errorf("nn: the Params method of layer %s omits parameter %s; "+
					"it must return the parameters of all nested layers", nameOf(l), p.Name)
			}
		}
		return nil
	})
}

// innerParams returns the parameters of the layers inside l.
func innerParams(l Layer) []*trainer.Param {
	c, ok := l.(Container)
	if !ok {
		return nil
	}
	return paramsOf(c.Layers())
}

// warnOfZeros warns of a container whose Init seems to skip its layers.
func warnOfZeros(l Layer) error {
	params := innerParams(l)
	for _, p := range params {
		if slices.ContainsFunc(p.Value.Host, func(v float32) bool { return v != 0 }) {
			return nil
		}
	}
	if len(params) > 0 {
		slog.Warn("nn: all parameters in a container layer are 0 after Init; "+
			"the container's Init method must call Init on each nested layer", "layer", nameOf(l), "first", params[0].Name)
	}
	return nil
}

// canRemember reports whether a type has room for a layer's input: it has more than single numbers.
func canRemember(t reflect.Type) bool {
	if t.Kind() != reflect.Struct {
		return t.Kind() > reflect.Complex128 && t.Kind() != reflect.String
	}
	for field := range t.Fields() {
		if canRemember(field.Type) {
			return true
		}
	}
	return false
}

func nameOf(l Layer) string {
	s, ok := l.(shaped)
	if ok {
		return s.name()
	}
	return fmt.Sprintf("%T", l)
}

func usedTwice(layer string) error {
	return fmt.Errorf("nn: layer %s: %w", layer, errUsedTwice)
}

// errUsedTwice does no harm without gradients.
var errUsedTwice = errors.New("the same layer instance is used twice, which would produce incorrect gradients; " +
	"create a new layer for each use")
