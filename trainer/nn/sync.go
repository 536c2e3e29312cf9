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

// batchNorm returns l. A layer that embeds a BatchNorm has this method too.
func (l *BatchNorm) batchNorm() *BatchNorm { return l }

// unreached is a layer with statistics that SyncBatchNorm could not reach.
type unreached struct {
	Layer
	means []*trainer.Param
}

// Layers returns the layer that l has replaced.
func (l *unreached) Layers() []Layer { return []Layer{l.Layer} }

// Forward fails in training if the statistics are those of one rank.
func (l *unreached) Forward(p *Pass, x Matrix) (Matrix, error) {
	if !p.Train {
		return l.Layer.Forward(p, x)
	}
	if !p.traced() { // the program's own model runs the pass
		p.trace = new(trace)
		p.trace.begin(shape{})
		defer p.trace.end()
	}
	y, err := l.Layer.Forward(p, x)
	if err != nil {
		return Matrix{}, err
	}
	for _, mean := range l.means {
		synced := slices.ContainsFunc(p.trace.layers, func(ran shaped) bool {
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
