package plan

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"reflect"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// AppendKey appends to key a description of everything that Compile reads, since a program may change its layers
// between passes. While a plan exists, it is valid for all arguments with the same key. AppendKey returns an error if
// a layer cannot run on a GPU.
func AppendKey(key []byte, net []nn.Layer, params []*trainer.Param, c Config) ([]byte, error) {
	key = appendNumbers(key, c.Rows, int(c.Type), boolToInt(c.Train), boolToInt(c.CrossEntropy), len(c.Shape), len(params))
	key = appendNumbers(key, c.Shape...)
	for _, p := range params {
		key = appendNumbers(key, int(p.Role), int(p.Value.Addr()), int(p.Grad.Addr()), boolToInt(modelstate.Of(p).EndsBucket))
	}
	return appendLayers(key, net)
}

func appendLayers(key []byte, net []nn.Layer) (_ []byte, err error) {
	key = appendNumbers(key, len(net))
	for _, l := range net {
		v := reflect.ValueOf(l)
		if l == nil || v.Kind() == reflect.Pointer && v.IsNil() {
			return nil, errors.New("gpu: the network contains a nil layer")
		}
		if key, err = appendFields(key, l); err != nil {
			return nil, err
		}
		key = appendNumbers(key, int(v.Pointer())) // distinguishes a layer that is used twice, and types with equal fields
	}
	return key, nil
}

func appendFields(key []byte, l nn.Layer) (_ []byte, err error) {
	switch l := l.(type) {
	case *nn.Linear:
		return appendNumbers(key, l.In, l.Out), nil
	case *nn.Conv2D:
		return appendNumbers(key, l.In, l.Out, l.Height, l.Width, l.Kernel, l.Stride, l.Padding, boolToInt(l.NoBias)), nil
	case *nn.BatchNorm:
		return appendNumbers(key, l.Channels, boolToInt(l.Frozen), boolToInt(hasOtherRanks(l))), nil
	case *nn.ReLU:
		return key, nil
	case *nn.MaxPool2D:
		return appendNumbers(key, l.Height, l.Width, l.Size, l.Stride, l.Padding), nil
	case *nn.GlobalAvgPool:
		return appendNumbers(key, l.Height, l.Width), nil
	case *nn.Dropout:
		return binary.LittleEndian.AppendUint64(key, math.Float64bits(l.P)), nil
	case *nn.Sequential:
		return appendLayers(key, l.Net)
	case *nn.Residual:
		if key, err = appendLayers(key, l.Main); err != nil {
			return nil, err
		}
		return appendLayers(key, l.Shortcut)
	case nn.Container:
		// nn.SyncBatchNorm wraps certain layers in a container. Report the user's unsupported layer, not the wrapper.
		if _, err := appendLayers(key, l.Layers()); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("gpu: layer type %T is not supported on a GPU; use only layers from package nn", l)
}

func appendNumbers(key []byte, numbers ...int) []byte {
	for _, n := range numbers {
		key = binary.AppendVarint(key, int64(n))
	}
	return key
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
