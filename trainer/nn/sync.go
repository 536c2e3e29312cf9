package nn

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/trainer"
)

// SyncBatchNorm sets the Group of every BatchNorm in net, so that they use the
// statistics of all ranks. It reaches those inside a [Container]. It returns
// net.
//
// A custom layer that is not a Container can hide a BatchNorm. SyncBatchNorm detects this
// by the running_mean parameter, and wraps the layer in net so that training fails unless
// the program sets the Group of that BatchNorm itself.
func SyncBatchNorm(net []Layer, g trainer.AllGatherer) []Layer {
	reached := map[*trainer.Param]bool{}
	err := walk(net, func(l Layer) error {
		bn, ok := l.(interface{ batchNorm() *BatchNorm })
		if ok {
			bn.batchNorm().Group = g
			reached[bn.batchNorm().Params()[bnMean]] = true
		}
		return nil
	})
	if err != nil {
		return net // the model reports the nil layer
	}
	for i, l := range net {
		var hidden []*trainer.Param
		for _, p := range l.Params() {
			if strings.HasSuffix(p.Name, "running_mean") && !reached[p] {
				hidden = append(hidden, p)
			}
		}
		if len(hidden) > 0 && g != nil {
			net[i] = &unreached{l, hidden}
		}
	}
	return net
}

// batchNorm returns l. Through method promotion, it lets SyncBatchNorm find a BatchNorm that is embedded in a custom
// layer.
func (l *BatchNorm) batchNorm() *BatchNorm { return l }

// unreached wraps a custom layer that contains BatchNorm layers which SyncBatchNorm could not reach. It makes
// training fail rather than silently use unsynchronized statistics.
type unreached struct {
	Layer
	runningMeans []*trainer.Param
}

// Layers returns the wrapped layer.
func (l *unreached) Layers() []Layer { return []Layer{l.Layer} }

// Forward runs the wrapped layer. In training, it returns an error unless each hidden BatchNorm has a Group or is
// frozen.
func (l *unreached) Forward(p *Pass, x Matrix) (Matrix, error) {
	if !p.Train {
		return l.Layer.Forward(p, x)
	}
	if !p.isTraced() { // a custom model is running the pass
		p.trace = new(trace)
		p.trace.begin(shape{})
		defer p.trace.end()
	}
	y, err := l.Layer.Forward(p, x)
	if err != nil {
		return Matrix{}, err
	}
	for _, mean := range l.runningMeans {
		synced := slices.ContainsFunc(p.trace.layers, func(ran builtinLayer) bool {
			bn, ok := ran.(*BatchNorm)
			return ok && bn.Params()[bnMean] == mean && (bn.Group != nil || bn.Frozen)
		})
		if !synced {
			return Matrix{}, fmt.Errorf("nn: SyncBatchNorm cannot synchronize %s because its BatchNorm layer "+
				"is hidden inside a layer of type %T; add a Layers() []nn.Layer method to that type to list its nested layers",
				mean.Name, l.Layer)
		}
	}
	return y, nil
}
