package cudasim_test

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
)

const (
	cublasFloat, cublasBFloat16 = 0, 14
	cudnnFloat, cudnnBFloat16   = 0, 9
)

// blasFixture is a graphFixture with a cuBLAS handle.
type blasFixture struct {
	*graphFixture
	library *nvidia.Library
	handle  uintptr
}

// withCuBLAS adapts f to onDeviceThread.
func withCuBLAS(t *testing.T, f func(b *blasFixture)) func(*graphFixture) {
	library := simulated(t, "libcublas.so.12")
	return func(g *graphFixture) {
		b := &blasFixture{graphFixture: g, library: library}
		g.expect(library.Call("cublasCreate_v2", uintptr(unsafe.Pointer(&b.handle))), 0)
		b.setStream()
		g.expect(library.Call("cublasSetWorkspace_v2", b.handle, g.result.Addr+size/2, size/2), 0)
		f(b)
		g.expect(library.Call("cublasDestroy_v2", b.handle), 0)
	}
}

func (b *blasFixture) setStream() {
	b.expect(b.library.Call("cublasSetStream_v2", b.handle, b.stream.Handle()), 0)
}

// multiply queues result = aᵀ·a, where a is the k×2 matrix in slot. Both have a leading dimension of 3.
func (b *blasFixture) multiply(k, inputType, outputType uintptr) int32 {
	const transposed, plain, compute32F, defaultAlgorithm = 1, 0, 68, math.MaxUint32
	alpha, beta := float32(1), float32(0)
	return b.library.Call("cublasGemmEx", b.handle, transposed, plain, 2, 2, k, uintptr(unsafe.Pointer(&alpha)),
		b.slot.Addr, inputType, 3, b.slot.Addr, inputType, 3, uintptr(unsafe.Pointer(&beta)), b.result.Addr, outputType, 3, compute32F, defaultAlgorithm)
}

// encode returns the bytes of values as float32, or as bfloat16, which is the upper half of a float32.
func encode(dataType uintptr, values ...float32) (encoded []byte) {
	for _, v := range values {
		element := binary.LittleEndian.AppendUint32(nil, math.Float32bits(v))
		if dataType == cublasBFloat16 {
			element = element[2:]
		}
		encoded = append(encoded, element...)
	}
	return encoded
}

// A replayed product skips the padding of its matrices, and does not read the old result, which is NaN.
func TestGemmExComputesInEachType(t *testing.T) {
	nan := math.Float32frombits(math.MaxUint32)
	for _, types := range [][2]uintptr{{cublasFloat, cublasFloat}, {cublasBFloat16, cublasFloat}, {cublasBFloat16, cublasBFloat16}} {
		violations := onDeviceThread(t, withCuBLAS(t, func(b *blasFixture) {
			copy(b.slab, encode(types[0], 1, 2, nan, 3, 4))
			b.check(b.thread.CopyIn(b.stream, b.slot.Addr, b.slab))
			b.expect(b.multiply(2, types[0], types[1]), 0)
			graph := b.capture(func() error { b.expect(b.multiply(2, types[0], types[1]), 0); return nil })
			b.check(errors.Join(b.thread.Replay(b.stream, graph), b.thread.Fill(b.stream, b.result.Addr, 0xFF, size)))
			b.replayOnce(graph)
			b.check(b.thread.CopyOut(b.stream, b.out, b.result.Addr))
			b.wait()
			if want := encode(types[1], 5, 11, nan, 11, 25); !slices.Equal(b.out[:len(want)], want) {
				t.Errorf("with the types %v, the product is %x, want %x", types, b.out[:len(want)], want)
			}
		}))
		if len(violations) > 0 {
			t.Errorf("got violations %q, want none", violations)
		}
	}
}

func TestSimulatorDetectsCuBLASMisuse(t *testing.T) {
	const archMismatch, notSupported = 8, 15
	expectViolation(t, "capture", "capture: cuBLAS without cublasSetWorkspace", withCuBLAS(t, func(b *blasFixture) {
		b.setStream() // resets the workspace
		b.expect(b.multiply(2, cublasFloat, cublasFloat), 0)
		b.whileCapturing(func() { b.expect(b.multiply(2, cublasFloat, cublasFloat), 0) })
	}))
	expectViolation(t, "capture", "capture: cublasGemmEx of m 2, n 2, k 3", withCuBLAS(t, func(b *blasFixture) {
		b.expect(b.multiply(2, cublasFloat, cublasFloat), 0)
		b.whileCapturing(func() { b.expect(b.multiply(3, cublasFloat, cublasFloat), 0) })
	}))
	t.Setenv("SIM_CAPABILITY", "70")
	onDeviceThread(t, withCuBLAS(t, func(b *blasFixture) {
		b.expect(b.multiply(2, cublasFloat, cublasBFloat16), notSupported)
		b.expect(b.multiply(2, cublasBFloat16, cublasFloat), archMismatch)
	}))
}

// convolution holds the arguments of a forward convolution of x (rows×4×4×2) with w (2×3×3×2).
type convolution struct {
	*graphFixture
	library                         *nvidia.Library
	handle, x, w, y, conv           uintptr
	rows, format, yType, ySide      uintptr
	mathType, algorithm             uintptr
	xAt, yAt, workspace, spaceBytes uintptr
}

// withConvolution adapts f to onDeviceThread. It passes correct arguments, which f may change before it calls queue.
func withConvolution(t *testing.T, f func(c *convolution)) func(*graphFixture) {
	library := simulated(t, "libcudnn.so.9")
	return func(g *graphFixture) {
		const nhwc, goodAlgorithm = 1, 3
		c := &convolution{
			graphFixture: g, library: library, rows: 1, format: nhwc, ySide: 2, algorithm: goodAlgorithm,
			xAt: g.slot.Addr, yAt: g.slot.Addr + 2048, workspace: g.result.Addr, spaceBytes: size,
		}
		for object, kind := range map[*uintptr]string{
			&c.handle: "", &c.x: "TensorDescriptor", &c.w: "FilterDescriptor", &c.y: "TensorDescriptor", &c.conv: "ConvolutionDescriptor",
		} {
			g.expect(library.Call("cudnnCreate"+kind, uintptr(unsafe.Pointer(object))), 0)
			defer library.Call("cudnnDestroy"+kind, *object)
		}
		g.expect(library.Call("cudnnSetStream", c.handle, g.stream.Handle()), 0)
		f(c)
	}
}

// queue makes 6 calls, which set the descriptors and queue the convolution. It returns the status of the last.
func (c *convolution) queue() int32 {
	const crossCorrelation = 1
	alpha, beta := float32(1), float32(0)
	c.library.Call("cudnnSetTensor4dDescriptor", c.x, c.format, cudnnFloat, c.rows, 2, 4, 4)
	c.library.Call("cudnnSetFilter4dDescriptor", c.w, cudnnFloat, c.format, 2, 2, 3, 3)
	c.library.Call("cudnnSetTensor4dDescriptor", c.y, c.format, c.yType, c.rows, 2, c.ySide, c.ySide)
	c.library.Call("cudnnSetConvolution2dDescriptor", c.conv, 0, 0, 1, 1, 1, 1, crossCorrelation, cudnnFloat)
	c.library.Call("cudnnSetConvolutionMathType", c.conv, c.mathType)
	return c.library.Call("cudnnConvolutionForward", c.handle, uintptr(unsafe.Pointer(&alpha)), c.x, c.xAt, c.w, c.slot.Addr+1024,
		c.conv, c.algorithm, c.workspace, c.spaceBytes, uintptr(unsafe.Pointer(&beta)), c.y, c.yAt)
}

func TestSimulatorDetectsCuDNNMisuse(t *testing.T) {
	for want, mistake := range map[string]func(c *convolution){
		"only NHWC":                     func(c *convolution) { c.format = 0 },
		"different data types":          func(c *convolution) { c.yType = cudnnBFloat16 },
		"mismatched shapes":             func(c *convolution) { c.ySide++ },
		"misaligned address: x":         func(c *convolution) { c.xAt += 8 },
		"overlapping memory: x and y":   func(c *convolution) { c.yAt = c.xAt + 16 },
		"too small a workspace":         func(c *convolution) { c.spaceBytes = 16 },
		"nondeterministic algorithm":    func(c *convolution) { c.algorithm = 0 },
		"allows conversion":             func(c *convolution) { c.mathType = 2 },
		"needs a FILTER":                func(c *convolution) { c.w = c.x },
		"isn't allocated device memory": func(c *convolution) { c.workspace += 16 },
		"device race: cudnnConvolution": func(c *convolution) { c.check(c.thread.Fill(c.thread.Copies(), c.workspace, 0, 1)) },
		"has never run outside a capture": func(c *convolution) {
			c.rows++
			c.whileCapturing(func() { c.queue() })
		},
	} {
		got := onDeviceThread(t, withConvolution(t, func(c *convolution) {
			c.expect(c.queue(), 0)
			c.wait()
			if early := cudasim.Violations(); len(early) > 0 {
				t.Errorf("a correct convolution causes %q", early)
			}
			mistake(c)
			c.queue()
		}))
		if len(got) == 0 || !strings.Contains(got[0], want) {
			t.Errorf("the simulator reports %q, want %q", got, want)
		}
	}
}

func TestConvolutionOverwritesWorkspace(t *testing.T) {
	onDeviceThread(t, withConvolution(t, func(c *convolution) {
		c.check(c.thread.Fill(c.stream, c.workspace, 0, size))
		c.expect(c.queue(), 0)
		c.check(c.thread.CopyOut(c.stream, c.out, c.workspace))
		c.wait()
		if c.out[0] == 0 {
			t.Error("the workspace has kept its contents")
		}
	}))
}

// Stats.Calls counts a library call once, however many driver calls the library makes for it.
func TestEachLibraryCallCountsOnce(t *testing.T) {
	helpers := loadHelpers(t)
	expectCalls := func(name string, want uint64, f func()) {
		before := cudasim.Now().Calls
		f()
		if got := cudasim.Now().Calls - before; got != want {
			t.Errorf("%s: Stats counts %d calls, want %d", name, got, want)
		}
	}
	onDeviceThread(t, withCuBLAS(t, func(b *blasFixture) {
		expectCalls("cuBLAS", 1, func() { b.expect(b.multiply(2, cublasFloat, cublasFloat), 0) })
	}))
	onDeviceThread(t, withConvolution(t, func(c *convolution) {
		expectCalls("cuDNN", 6, func() { c.expect(c.queue(), 0) })
	}))
	onDeviceThread(t, func(g *graphFixture) {
		g.withCommunicator(helpers, func(allReduce func()) {
			before := cudasim.Now().Calls
			g.polls = 0
			allReduce()
			if got := cudasim.Now().Calls - before; got != 1+g.polls {
				t.Errorf("NCCL: Stats counts %d calls for an all-reduce and %d polls", got, g.polls)
			}
		})
	})
}
