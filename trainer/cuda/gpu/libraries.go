package gpu

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/cudnn"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/kernels"
	"github.com/shardfeed/shardfeed/trainer/internal/precision"
)

// libraries holds what an Engine loads only when a model needs it.
type libraries struct {
	cudnn     *cudnn.Handle
	cudnnErr  error // why cudnn is nil; both are nil before the first attempt
	warnPlain sync.Once
	refused   map[convolutionKey]error // the convolutions that cuDNN has accepted, but then refused to compute
}

// openCuDNN returns cuDNN, which it loads on the first call.
func (e *Engine) openCuDNN(t *cuda.Thread) (*cudnn.Handle, error) {
	l := &e.libraries
	if l.cudnn == nil && l.cudnnErr == nil {
		// Work on the compute stream runs in order, so cuDNN's trial can borrow the workspace of cuBLAS.
		l.cudnn, l.cudnnErr = cudnn.Open(t, e.workspace.Addr)
	}
	return l.cudnn, l.cudnnErr
}

// CuDNN returns the name of the library that computes convolutions, such as "cuDNN 9.19". It loads the library, which
// can take a second. If cuDNN is unavailable, the error says why, and convolutions use a slower implementation.
func (e *Engine) CuDNN() (name string, err error) {
	err = e.Device.Do(func(t *cuda.Thread) error {
		h, err := e.openCuDNN(t)
		if err == nil {
			name = h.Name()
		}
		return err
	})
	return name, err
}

const cudnnAdvice = "install a version of cuDNN 9 that supports the GPU, for example with pip install nvidia-cudnn-cu12, " +
	"and either unset SHARDFEED_CUDNN or set it to the path of that libcudnn.so.9"

// CheckPrecision returns an error unless models on e can compute in the named precision; see [Classifier].
func (e *Engine) CheckPrecision(name string) error {
	p, err := precision.Parse(name)
	if err != nil {
		return fmt.Errorf("gpu: %w", err)
	}
	if p != precision.BFloat16 {
		return nil
	}
	if i := e.Device.Info(); 10*i.Major+i.Minor < kernels.BFloat16Capability {
		return fmt.Errorf("gpu: the precision bfloat16 requires compute capability 8.0 (Ampere) or later, but GPU %d (%s) has %d.%d; "+
			"use the precision tf32", i.Ordinal, i.Name, i.Major, i.Minor)
	}
	return e.Device.Do(func(t *cuda.Thread) error {
		if _, err := e.openCuDNN(t); err != nil {
			return fmt.Errorf("gpu: the precision bfloat16 requires cuDNN 9: %w; %s", err, cudnnAdvice)
		}
		return e.kernels.LoadBFloat16(t)
	})
}

// prepareConvolution returns cuDNN's implementation of a convolution. If there is none, it returns nil, and warns the
// first time.
func (e *Engine) prepareConvolution(t *cuda.Thread, key convolutionKey) (conv *cudnn.Convolution, err error) {
	h, err := e.openCuDNN(t)
	advice := cudnnAdvice
	if err == nil {
		if err = e.libraries.refused[key]; err == nil {
			conv, err = h.Prepare(key.shape, key.direction, key.precision)
		}
		if !errors.Is(err, cudnn.ErrUnsupported) {
			return conv, err
		}
		advice = "another version of cuDNN or another batch size may be supported"
	}
	if !errors.Is(err, cudnn.ErrDisabled) {
		e.libraries.warnPlain.Do(func() {
			slog.Warn(fmt.Sprintf("gpu: a convolution is computed as a matrix product, without cuDNN, which is much slower: %v; %s", err, advice))
		})
	}
	return nil, nil
}

// unloadLibraries frees the programs of all models, cuDNN, cuBLAS and the kernels. If it fails, it may be called again.
func (e *Engine) unloadLibraries(t *cuda.Thread) error {
	for p := range e.programs {
		if err := p.free(t); err != nil {
			return err
		}
	}
	if h := e.libraries.cudnn; h != nil {
		if err := h.Close(); err != nil {
			return err
		}
	}
	return e.kernels.Unload(t)
}
