package gpu

import (
	"errors"

	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/cudnn"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/kernels"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/plan"
	"github.com/shardfeed/shardfeed/trainer/internal/precision"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// program is a plan together with the GPU resources that run it.
type program struct {
	*plan.Plan
	e   *Engine
	key string // see plan.AppendKey

	convolutions map[convolutionKey]*cudnn.Convolution // nil for those that cuDNN doesn't compute
	graphs       map[int]*cuda.Graph                   // by segment; valid until the arena moves
	hasRun       map[int]bool                          // whether a segment has run without a graph
}

type convolutionKey struct {
	shape     cudnn.Shape
	direction cudnn.Direction
	precision precision.Precision
}

// compile returns the program for net. The caller should free it; otherwise Close does.
func (e *Engine) compile(t *cuda.Thread, net []nn.Layer, params []*trainer.Param, c plan.Config, prec precision.Precision) (_ *program, err error) {
	p := &program{e: e, convolutions: map[convolutionKey]*cudnn.Convolution{}, graphs: map[int]*cuda.Graph{}, hasRun: map[int]bool{}}
	e.programs[p] = true
	c.Convolve = func(s cudnn.Shape, d cudnn.Direction) (conv *cudnn.Convolution, err error) {
		key := convolutionKey{s, d, prec}
		conv, ok := p.convolutions[key]
		if !ok {
			conv, err = e.prepareConvolution(t, key)
			p.convolutions[key] = conv
		}
		return conv, err
	}
	if p.Plan, err = plan.Compile(net, params, c); err != nil {
		return nil, errors.Join(err, p.free(t))
	}
	return p, nil
}

// tryConvolutions queues each of cuDNN's convolutions once, on whatever the arena contains, because cuDNN may refuse one
// only when it computes. In a real pass, it would be too late to choose another implementation. If the result is false,
// the program must be compiled again.
func (p *program) tryConvolutions(t *cuda.Thread, arena uintptr) (ok bool, err error) {
	uses := map[any]plan.Op{}
	for _, s := range p.Segments {
		for _, op := range s.Ops {
			uses[op.Action] = op
		}
	}
	ok = true
	for key, conv := range p.convolutions {
		if conv == nil {
			continue
		}
		if err := p.queue(t, arena, uses[conv]); errors.Is(err, cudnn.ErrUnsupported) {
			p.e.libraries.refused[key], ok = err, false
		} else if err != nil {
			return false, err
		}
	}
	return ok, nil
}

// isCaptured reports whether queueSegment would only replay graphs.
func (p *program) isCaptured() bool {
	for i, s := range p.Segments {
		if len(s.Ops) > 0 && p.graphs[i] == nil {
			return false
		}
	}
	return true
}

// queueSegment queues the operations of segment i. The first run launches them one by one, which lets the libraries
// initialize. The second one captures them as a graph, and later ones replay that.
func (p *program) queueSegment(t *cuda.Thread, i int, arena uintptr) error {
	ops := p.Segments[i].Ops
	if !p.hasRun[i] || len(ops) == 0 {
		err := p.queue(t, arena, ops...)
		p.hasRun[i] = err == nil
		return err
	}
	if p.graphs[i] == nil {
		graph, err := t.Capture(t.Compute(), func() error { return p.queue(t, arena, ops...) })
		if err != nil {
			return err
		}
		p.graphs[i] = graph
	}
	return t.Replay(t.Compute(), p.graphs[i])
}

// queue queues ops on the compute stream.
func (p *program) queue(t *cuda.Thread, arena uintptr, ops ...plan.Op) (err error) {
	for _, op := range ops {
		args := op.Arguments(arena)
		addr := func(i int) uintptr { return args[i].(uintptr) }
		switch action := op.Action.(type) {
		case kernels.Launch:
			err = p.e.kernels.Launch(t, t.Compute(), action, args...)
		case kernels.Product:
			err = p.e.kernels.Multiply(t, action, addr(0), addr(1), addr(2))
		case *cudnn.Convolution:
			err = action.Queue(addr(0), addr(1), addr(2), addr(3))
		}
		if err != nil {
			return plan.LayerError(op.Layer, err)
		}
	}
	return nil
}

func (p *program) freeGraphs(t *cuda.Thread) error {
	for i, graph := range p.graphs {
		if err := t.FreeGraph(graph); err != nil {
			return err
		}
		delete(p.graphs, i)
	}
	return nil
}

// free frees the program's resources. Work that is already queued still runs. If free fails, it may be called again.
func (p *program) free(t *cuda.Thread) error {
	if err := p.freeGraphs(t); err != nil {
		return err
	}
	for _, conv := range p.convolutions {
		if conv == nil {
			continue
		}
		if err := conv.Close(); err != nil {
			return err
		}
	}
	delete(p.e.programs, p)
	return nil
}
