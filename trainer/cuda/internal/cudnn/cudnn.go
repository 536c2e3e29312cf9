// Package cudnn queues convolutions with cuDNN 9, which it loads at run time without cgo. It uses cuDNN's legacy API,
// and chooses algorithms by heuristics, never by timing or by free memory, so that results are reproducible.
//
// All functions and methods must be called inside [cuda.Device.Do].
package cudnn

import (
	"cmp"
	"errors"
	"fmt"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer/internal/precision"
)

const (
	ScratchSize  = 1 << 20 // the bytes of device memory that Open needs
	MaxWorkspace = 1 << 30 // the upper limit of Convolution.Workspace
)

var (
	// ErrDisabled indicates that SHARDFEED_CUDNN is "none".
	ErrDisabled = nvidia.ErrDisabled
	// ErrUnsupported indicates that cuDNN cannot compute a convolution on this GPU.
	ErrUnsupported = errors.New("the convolution is not supported")
)

// functions lists the symbols that the library must export.
var functions = []string{
	"cudnnGetProperty", "cudnnGetErrorString", "cudnnCreate", "cudnnDestroy", "cudnnSetStream", "cudnnSetConvolutionMathType",
	"cudnnCreateTensorDescriptor", "cudnnSetTensor4dDescriptor", "cudnnDestroyTensorDescriptor",
	"cudnnCreateFilterDescriptor", "cudnnSetFilter4dDescriptor", "cudnnDestroyFilterDescriptor",
	"cudnnCreateConvolutionDescriptor", "cudnnSetConvolution2dDescriptor", "cudnnDestroyConvolutionDescriptor",
	"cudnnGetConvolutionForwardAlgorithm_v7", "cudnnGetConvolutionForwardWorkspaceSize", "cudnnConvolutionForward",
	"cudnnGetConvolutionBackwardDataAlgorithm_v7", "cudnnGetConvolutionBackwardDataWorkspaceSize", "cudnnConvolutionBackwardData",
	"cudnnGetConvolutionBackwardFilterAlgorithm_v7", "cudnnGetConvolutionBackwardFilterWorkspaceSize", "cudnnConvolutionBackwardFilter",
}

// Handle is a cuDNN library that is bound to the compute stream of one GPU.
type Handle struct {
	library      *nvidia.Library
	handle       uintptr // 0 after Close
	major, minor int32
}

// Open loads the first cuDNN library that works on t's GPU, and binds it to t.Compute(). The caller must close it.
//
// Some libraries refuse a GPU only when they compute, so Open queues a tiny convolution. That overwrites the
// ScratchSize bytes of device memory at scratch, which must stay allocated until the stream has finished it.
func Open(t *cuda.Thread, scratch uintptr) (*Handle, error) {
	var h *Handle
	err := nvidia.LoadCuDNN(functions, func(library *nvidia.Library) error {
		h = &Handle{library: library}
		if err := h.initialize(t.Compute(), scratch); err != nil {
			return errors.Join(err, h.Close())
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("cannot load cuDNN: %w", err)
	}
	return h, nil
}

func (h *Handle) initialize(stream cuda.Stream, scratch uintptr) error {
	const (
		majorVersion = 0 // MAJOR_VERSION
		minorVersion = 1 // MINOR_VERSION
	)
	if err := cmp.Or(
		h.call("cudnnGetProperty", majorVersion, uintptr(unsafe.Pointer(&h.major))),
		h.call("cudnnGetProperty", minorVersion, uintptr(unsafe.Pointer(&h.minor))),
	); err != nil {
		return err
	}
	if h.major != 9 {
		return fmt.Errorf("the library is %s, but version 9 is required", h.Name())
	}
	if err := h.call("cudnnCreate", uintptr(unsafe.Pointer(&h.handle))); err != nil {
		h.handle = 0
		return err
	}
	if err := h.call("cudnnSetStream", h.handle, stream.Handle()); err != nil {
		return err
	}
	const tensorBytes = 4096 // enough for each tensor of the trial
	shape := Shape{Rows: 1, Height: 8, Width: 8, In: 8, Out: 8, Kernel: 3, Stride: 1, Padding: 1}
	trial, err := h.prepare(shape, Forward, precision.Float32, ScratchSize-3*tensorBytes)
	if err != nil {
		return err
	}
	return errors.Join(trial.Queue(scratch, scratch+tensorBytes, scratch+2*tensorBytes, scratch+3*tensorBytes), trial.Close())
}

// Name returns the library's name and version, such as "cuDNN 9.19".
func (h *Handle) Name() string { return fmt.Sprintf("cuDNN %d.%d", h.major, h.minor) }

// Close destroys the handle, after which its convolutions can only be closed. It can be retried after a failure.
func (h *Handle) Close() error {
	return destroy(&h.handle, func() error { return h.call("cudnnDestroy", h.handle) })
}

// destroy calls free unless *object is 0, and clears *object if that succeeds.
func destroy(object *uintptr, free func() error) error {
	if *object == 0 {
		return nil
	}
	err := free()
	if err == nil {
		*object = 0
	}
	return err
}

// call calls the named cuDNN function. If cuDNN does not support the arguments, the error wraps ErrUnsupported.
//
//go:uintptrescapes
func (h *Handle) call(name string, args ...uintptr) error {
	const notSupported = 3000 // CUDNN_STATUS_NOT_SUPPORTED
	status := h.library.Call(name, args...)
	if status == 0 {
		return nil
	}
	err := fmt.Errorf("cudnn: %s: %s (%d)", name, h.library.Text("cudnnGetErrorString", uintptr(status)), status)
	if category := status / 1000 * 1000; category == notSupported {
		return fmt.Errorf("%w: %w", err, ErrUnsupported)
	}
	return err
}
