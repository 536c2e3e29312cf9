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
	_, err = netOutputShape(net, newShape(input))
	return err
}

// builtinLayer is implemented by the layers defined in this package, which can validate their input shapes.
type builtinLayer interface {
	// name returns the layer's name for use in error messages.
	name() string
	// outputShape returns the layer's output shape for the given input shape. It returns an error if the input is
	// incompatible or the layer's fields are invalid.
	outputShape(in shape) (shape, error)
}

// netOutputShape propagates the input shape through every layer of net, and returns the output shape.
func netOutputShape(net []Layer, in shape) (shape, error) {
	for _, l := range net {
		out, err := layerOutputShape(l, in)
		if err != nil {
			return shape{}, err
		}
		if out.size == 0 {
			out = shape{} // derived from an unknown shape, so also unknown
		}
		in = out
	}
	return in, nil
}

// layerOutputShape returns l's output shape, or the zero (unknown) shape for a custom layer. It switches on concrete
// types, because a custom layer that embeds a built-in one also implements builtinLayer, but may produce a different
// shape.
func layerOutputShape(l Layer, in shape) (shape, error) {
	switch l := l.(type) {
	case *Linear, *Conv2D, *BatchNorm, *ReLU, *Dropout, *MaxPool2D, *GlobalAvgPool:
		return l.(builtinLayer).outputShape(in)
	case *Sequential:
		return netOutputShape(l.Net, in)
	case *Residual:
		return l.outputShape(in)
	}
	return shape{}, nil
}

// checkLayers returns an error if net contains a nil layer or uses a layer or parameter twice, or if a container's
// Params method omits a nested parameter.
func checkLayers(net []Layer) error {
	seen := map[Layer]bool{}
	err := walk(net, func(l Layer) error {
		t := reflect.TypeOf(l)
		if t.Kind() != reflect.Pointer || !canStoreActivations(t.Elem()) {
			return nil // a stateless layer may be used twice
		}
		if seen[l] {
			return usedTwiceError(layerName(l))
		}
		seen[l] = true
		return nil
	})
	if err != nil {
		return err
	}
	used := map[*trainer.Param]bool{}
	for _, p := range collectParams(net) {
		if used[p] {
			return fmt.Errorf("nn: parameter %s is used twice; sharing parameters between layers is not supported", p.Name)
		}
		used[p] = true
	}
	return walk(net, func(l Layer) error {
		for _, p := range innerParams(l) {
			if !used[p] {
				return fmt.Errorf("nn: the Params method of layer %s omits parameter %s; "+
					"it must return the parameters of all nested layers", layerName(l), p.Name)
			}
		}
		return nil
	})
}

// innerParams returns the parameters of the layers nested in l, or nil if l is not a Container.
func innerParams(l Layer) []*trainer.Param {
	c, ok := l.(Container)
	if !ok {
		return nil
	}
	return collectParams(c.Layers())
}

// warnIfUninitialized logs a warning if l is a Container whose nested parameters are all zero, which suggests that
// its Init method did not initialize them. It is a callback for walk, and always returns nil.
func warnIfUninitialized(l Layer) error {
	params := innerParams(l)
	for _, p := range params {
		if slices.ContainsFunc(p.Value.Host, func(v float32) bool { return v != 0 }) {
			return nil
		}
	}
	if len(params) > 0 {
		slog.Warn("nn: all parameters in a container layer are 0 after Init; "+
			"the container's Init method must call Init on each nested layer", "layer", layerName(l), "first", params[0].Name)
	}
	return nil
}

// canStoreActivations reports whether a layer of type t could store its input or output, that is, whether t contains
// anything other than booleans, numbers and strings.
func canStoreActivations(t reflect.Type) bool {
	if t.Kind() != reflect.Struct {
		return t.Kind() > reflect.Complex128 && t.Kind() != reflect.String
	}
	for field := range t.Fields() {
		if canStoreActivations(field.Type) {
			return true
		}
	}
	return false
}

func layerName(l Layer) string {
	s, ok := l.(builtinLayer)
	if ok {
		return s.name()
	}
	return fmt.Sprintf("%T", l)
}

func usedTwiceError(layer string) error {
	return fmt.Errorf("nn: layer %s: %w", layer, errUsedTwice)
}

// errUsedTwice reports that a layer instance appears twice in a network. Inference ignores this error, because
// reusing a layer only corrupts gradients.
var errUsedTwice = errors.New("the same layer instance is used twice, which would produce incorrect gradients; " +
	"create a new layer for each use")
