package gpu

import (
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/plan"
	"github.com/shardfeed/shardfeed/trainer/internal/columns"
	"github.com/shardfeed/shardfeed/trainer/internal/precision"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// network holds the programs and the memory with which one model runs on one GPU.
type network struct {
	e        *Engine
	programs []*program // the most recently used one comes last
	key      []byte     // scratch buffer for the key of a program
	scaling  columns.Uint8Scaling
	// hasUnfinishedPass indicates that a pass has failed, so that its copies may still use the page-locked buffers.
	hasUnfinishedPass bool

	arena pinned.Mem // the tensors of the current program; all programs share it

	// Page-locked buffers.
	seeds, results, totals pinned.Mem
	slab, outputGradient   pinned.Mem // for a custom loss
}

// maxPrograms limits the number of programs that a model keeps. Inference on up to 1,024 rows needs 36.
const maxPrograms = 48

// paddedRows returns the number of rows for which inference is compiled. It rounds up to three significant bits, which
// adds less than a quarter, so that a server's many batch sizes share few programs. The rows of a batch are independent
// in inference, so the extra ones change no result.
func paddedRows(rows int) int {
	return intmath.RoundUp(rows, 1<<max(0, bits.Len(uint(rows))-3))
}

// program returns the program for the given layers and pass, and makes the arena large enough for it.
func (n *network) program(net []nn.Layer, params []*trainer.Param, c plan.Config, prec precision.Precision) (p *program, err error) {
	if n.key, err = plan.AppendKey(append(n.key[:0], prec...), net, params, c); err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(n.programs, func(p *program) bool { return p.key == string(n.key) }); i >= 0 {
		p = n.programs[i]
		n.programs = append(slices.Delete(n.programs, i, i+1), p)
		return p, n.growArena(p.Bytes, c.Rows) // a failure to grow it further may have freed it
	}
	for isUsable := false; !isUsable; { // each repetition has replaced a convolution that cuDNN has refused
		if p, err = n.compile(net, params, c, prec); err != nil {
			return nil, err
		}
		err = n.growArena(p.Bytes, c.Rows)
		err = errors.Join(err, n.e.Device.Do(func(t *cuda.Thread) (trialErr error) {
			if err == nil {
				isUsable, trialErr = p.tryConvolutions(t, n.arena.Addr)
			}
			if isUsable {
				return nil
			}
			return errors.Join(trialErr, p.free(t))
		}))
		if err != nil {
			return nil, err
		}
	}
	n.programs = append(n.programs, p)
	return p, nil
}

// compile compiles the program for n.key. If the model has too many, it first frees the least recently used one.
func (n *network) compile(net []nn.Layer, params []*trainer.Param, c plan.Config, prec precision.Precision) (p *program, err error) {
	if err := n.e.CheckPrecision(string(prec)); err != nil {
		return nil, err
	}
	err = n.e.Device.Do(func(t *cuda.Thread) (err error) {
		if len(n.programs) == maxPrograms {
			oldest := n.programs[0]
			n.programs = slices.Delete(n.programs, 0, 1)
			if err := oldest.free(t); err != nil {
				return err
			}
		}
		if p, err = n.e.compile(t, net, params, c, prec); err == nil {
			p.key = string(n.key)
		}
		return err
	})
	return p, err
}

// growArena ensures that the arena has the given size, which a batch of the given rows needs.
func (n *network) growArena(bytes, rows int) error {
	if bytes <= n.arena.Len {
		return nil
	}
	if err := n.forEachProgram((*program).freeGraphs); err != nil { // graphs contain the addresses of tensors
		return err
	}
	if err := n.e.Grow(&n.arena, bytes); err != nil {
		return fmt.Errorf("gpu: a batch of %d rows needs %.1f MiB of GPU memory, besides the parameters: %w", rows, float64(bytes)/(1<<20), err)
	}
	return nil
}

func (n *network) forEachProgram(f func(*program, *cuda.Thread) error) error {
	if len(n.programs) == 0 {
		return nil // the Engine may be closed
	}
	return n.e.Device.Do(func(t *cuda.Thread) error {
		for _, p := range n.programs {
			if err := f(p, t); err != nil {
				return err
			}
		}
		return nil
	})
}

// free frees the network's programs and memory.
func (n *network) free() error {
	// Closing the Engine has freed the programs too.
	if err := n.forEachProgram((*program).free); err != nil && !errors.Is(err, pinned.ErrDeviceClosed) {
		return err
	}
	return n.e.release(&n.arena, &n.seeds, &n.results, &n.totals, &n.slab, &n.outputGradient)
}

// hostBuffer grows the page-locked buffer m if necessary, and returns its first size bytes.
func (n *network) hostBuffer(m *pinned.Mem, size int) ([]byte, error) {
	if err := n.e.GrowHost(m, size); err != nil {
		return nil, err
	}
	return m.Bytes[:size], nil
}
