package cudnn

import (
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer/internal/precision"
)

var realLibrary = flag.String("cudnn", "", "the path of NVIDIA's libcudnn.so.9, which `.ci/install.sh cudnn` prints")

func TestMain(m *testing.M) { os.Exit(cudasim.Main(m)) }

var (
	precisions = []precision.Precision{precision.Float32, precision.TF32, precision.BFloat16}
	oddShapes  = []Shape{
		{Rows: 1, Height: 1, Width: 1, In: 1, Out: 1, Kernel: 1, Stride: 1},
		{Rows: 2, Height: 9, Width: 6, In: 3, Out: 5, Kernel: 3, Stride: 1, Padding: 1},
		{Rows: 3, Height: 11, Width: 14, In: 3, Out: 8, Kernel: 7, Stride: 2, Padding: 3},
		{Rows: 2, Height: 8, Width: 7, In: 17, Out: 4, Kernel: 2, Stride: 3},
		{Rows: 1, Height: 3, Width: 2, In: 2, Out: 3, Kernel: 1, Stride: 2, Padding: 2},
	}
)

// gpu is an open device, with scratch memory for Open.
type gpu struct {
	*testing.T
	device  *cuda.Device
	scratch uintptr
}

func openGPUOrSkip(t *testing.T) gpu {
	t.Helper()
	device, err := cuda.Open(0)
	if err != nil {
		t.Skip(err)
	}
	g := gpu{T: t, device: device}
	t.Cleanup(func() { g.check(device.Close()) })
	g.scratch = g.alloc(ScratchSize)
	return g
}

func openSimulatorOrSkip(t *testing.T) gpu {
	t.Helper()
	if !cudasim.Present() {
		t.Skip("it needs the simulated driver")
	}
	return openGPUOrSkip(t)
}

func (g gpu) check(err error) {
	g.Helper()
	if err != nil {
		g.Fatal(err)
	}
}

func (g gpu) alloc(bytes int) uintptr {
	m, err := g.device.Alloc(max(bytes, 1))
	g.check(err)
	g.Cleanup(func() { g.check(g.device.Free(m)) })
	return m.Addr
}

// open returns a handle that is closed at the end of the test.
func (g gpu) open() (h *Handle, err error) {
	err = g.device.Do(func(t *cuda.Thread) (err error) {
		h, err = Open(t, g.scratch)
		return err
	})
	if err == nil {
		g.Cleanup(func() { g.check(g.device.Do(func(*cuda.Thread) error { return h.Close() })) })
	}
	return h, err
}

// prepare returns a convolution that is closed at the end of the test.
func (g gpu) prepare(h *Handle, s Shape, d Direction, p precision.Precision) (c *Convolution, err error) {
	err = g.device.Do(func(*cuda.Thread) (err error) {
		c, err = h.Prepare(s, d, p)
		return err
	})
	if err == nil {
		g.Cleanup(func() { g.check(g.device.Do(func(*cuda.Thread) error { return c.Close() })) })
	}
	return c, err
}

// convolve runs c on the tensors x, w and y, and returns their values afterwards. With replay, the result comes from a
// graph. An element of size 2 is the upper half of a float32.
func (g gpu) convolve(c *Convolution, tensors [3][]float32, size int, replay bool) (after [3][]float32) {
	var host [3][]byte
	var device [3]uintptr
	for i, values := range tensors {
		buffer, err := g.device.AllocHost(size * len(values))
		g.check(err)
		defer func() { g.check(g.device.FreeHost(buffer)) }()
		for j, v := range values {
			copy(buffer[size*j:], binary.LittleEndian.AppendUint32(nil, math.Float32bits(v))[4-size:])
		}
		host[i], device[i] = buffer, g.alloc(len(buffer))
	}
	workspace := g.alloc(c.Workspace)
	g.check(g.device.Do(func(t *cuda.Thread) error {
		s := t.Compute()
		upload := func() error {
			return errors.Join(t.CopyIn(s, device[0], host[0]), t.CopyIn(s, device[1], host[1]), t.CopyIn(s, device[2], host[2]))
		}
		queue := func() error { return c.Queue(device[0], device[1], device[2], workspace) }
		err := errors.Join(upload(), queue())
		if replay && err == nil {
			graph, captureErr := t.Capture(s, queue)
			if captureErr != nil {
				return captureErr
			}
			err = errors.Join(upload(), t.Replay(s, graph), t.FreeGraph(graph))
		}
		return errors.Join(err, t.CopyOut(s, host[0], device[0]), t.CopyOut(s, host[1], device[1]), t.CopyOut(s, host[2], device[2]))
	}))
	g.check(g.device.Sync(g.Context()))
	for i, buffer := range host {
		for element := range slices.Chunk(buffer, size) {
			after[i] = append(after[i], math.Float32frombits(binary.LittleEndian.Uint32(append(make([]byte, 4-size), element...))))
		}
	}
	return after
}

// forEachProduct calls f with the indexes into x, w and y of each product in the forward convolution.
func forEachProduct(s Shape, f func(at [3]int)) {
	height, width := s.outputSide(s.Height), s.outputSide(s.Width)
	for y := range s.Rows * height * width * s.Out {
		image, row, column, out := y/s.Out/width/height, y/s.Out/width%height, y/s.Out%width, y%s.Out
		for tap := range s.Kernel * s.Kernel * s.In {
			i, j := row*s.Stride-s.Padding+tap/s.In/s.Kernel, column*s.Stride-s.Padding+tap/s.In%s.Kernel
			if min(i, j) >= 0 && i < s.Height && j < s.Width {
				f([3]int{((image*s.Height+i)*s.Width+j)*s.In + tap%s.In, out*s.Kernel*s.Kernel*s.In + tap, y})
			}
		}
	}
}

// Each direction matches a float64 reference, on inputs that the precision represents exactly. The output starts as
// NaN, so it must be overwritten. A replayed graph gives the same bits.
func TestConvolutionsMatchReference(t *testing.T) {
	g := openGPUOrSkip(t)
	h, err := g.open()
	if errors.Is(err, nvidia.ErrNotInstalled) && !cudasim.Present() {
		t.Skip(err)
	}
	g.check(err)
	random := rand.New(rand.NewPCG(1, 2))
	for _, format := range []struct {
		precision         precision.Precision
		size, droppedBits int
		tolerance         float64
	}{{precision.Float32, 4, 0, 1e-5}, {precision.TF32, 4, 13, 1e-5}, {precision.BFloat16, 2, 16, 1.0 / 256}} {
		if format.precision == precision.BFloat16 && g.device.Info().Major < 8 {
			continue
		}
		for _, s := range oddShapes {
			for direction, output := range []int{Forward: 2, BackwardData: 0, BackwardFilter: 1} {
				var tensors [3][]float32
				pixels := s.outputSide(s.Height) * s.outputSide(s.Width)
				for i, count := range []int{s.Rows * s.Height * s.Width * s.In, s.Out * s.Kernel * s.Kernel * s.In, s.Rows * pixels * s.Out} {
					for range count {
						bits := math.Float32bits(random.Float32() - 0.5)
						tensors[i] = append(tensors[i], math.Float32frombits(bits>>format.droppedBits<<format.droppedBits))
					}
				}
				want := make([]float64, len(tensors[output]))
				tensors[output] = slices.Repeat([]float32{float32(math.NaN())}, len(want))
				a, b := (output+1)%3, (output+2)%3
				forEachProduct(s, func(at [3]int) { want[at[output]] += float64(tensors[a][at[a]]) * float64(tensors[b][at[b]]) })

				c, err := g.prepare(h, s, Direction(direction), format.precision)
				g.check(err)
				name := fmt.Sprintf("%s, direction %d, %+v", format.precision, direction, s)
				got := g.convolve(c, tensors, format.size, false)
				for i, v := range got[output] {
					if !(math.Abs(float64(v)-want[i]) <= format.tolerance*max(math.Abs(want[i]), 1)) {
						t.Fatalf("%s: value %d is %v, want %v", name, i, v, want[i])
					}
				}
				if !slices.Equal(got[a], tensors[a]) || !slices.Equal(got[b], tensors[b]) {
					t.Errorf("%s: an input has changed", name)
				}
				if replayed := g.convolve(c, tensors, format.size, true); !slices.Equal(replayed[output], got[output]) {
					t.Errorf("%s: a replay gives other values than a direct call", name)
				}
			}
		}
	}
}

func TestOnlyTF32RoundsInputs(t *testing.T) {
	g := openSimulatorOrSkip(t)
	h, err := g.open()
	g.check(err)
	const input = 1 + 0x3p-12
	for _, c := range []struct {
		precision  precision.Precision
		capability string
		want       float32
	}{{precision.Float32, "90", input}, {precision.TF32, "90", 1 + 0x1p-10}, {precision.TF32, "70", input}} {
		t.Setenv("SIM_CAPABILITY", c.capability)
		conv, err := g.prepare(h, oddShapes[0], Forward, c.precision)
		g.check(err)
		if got := g.convolve(conv, [3][]float32{{input}, {1}, {0}}, 4, false)[2][0]; got != c.want {
			t.Errorf("%s with capability %s gives %v, want %v", c.precision, c.capability, got, c.want)
		}
	}
}

func TestPrepareReportsUnsupportedConvolutions(t *testing.T) {
	g := openSimulatorOrSkip(t)
	h, err := g.open()
	g.check(err)
	t.Setenv("SIM_CUDNN_REFUSE", "strided")
	t.Setenv("SIM_CAPABILITY", "70")
	before := cudasim.Now().Descriptors
	for _, c := range []struct {
		shape     Shape
		precision precision.Precision
		want      string
	}{
		{oddShapes[2], precision.TF32, "cuDNN 9.19 has no deterministic tf32 algorithm"},
		{oddShapes[1], precision.BFloat16, "no deterministic bfloat16 algorithm"},
		{Shape{Rows: 1 << 11, Height: 1 << 10, Width: 1 << 10, In: 1, Out: 1, Kernel: 1, Stride: 1}, precision.TF32, "2^31 values"},
		{Shape{Rows: 1, Height: 2, Width: 2, In: 1, Out: 1, Kernel: 3, Stride: 2}, precision.TF32, "no output"},
		{Shape{}, precision.TF32, "no output"},
	} {
		if _, err := g.prepare(h, c.shape, Forward, c.precision); !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v, want ErrUnsupported with %q", c.shape, err, c.want)
		}
	}
	if after := cudasim.Now().Descriptors; after != before {
		t.Errorf("the refusals have leaked %d descriptors", after-before)
	}
}

func TestOpenSaysWhyNoLibraryWorks(t *testing.T) {
	g := openSimulatorOrSkip(t)
	version8 := filepath.Join(t.TempDir(), "libcudnn.so")
	simulated := filepath.Join(filepath.Dir(os.Getenv("SIM_KERNELS")), "libcudnn.so.9")
	cmd := exec.Command("gcc", "-shared", "-fPIC", "-o", version8, "-Wl,--no-as-needed", simulated, "-xc", "-")
	cmd.Stdin = strings.NewReader("int cudnnGetProperty(int which, int *value) { *value = 8; return 0; }")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Setenv("SIM_CUDNN_REFUSE", "gpu")
	for path, want := range map[string]string{
		"none":          "disabled by SHARDFEED_CUDNN=none",
		"/no/such/file": "/no/such/file: cannot open",
		"libc.so.6":     "function cudnnGetProperty not found",
		version8:        "cuDNN 8.8, but version 9 is required",
		simulated:       "cudnnConvolutionForward: CUDNN_STATUS_NOT_SUPPORTED_ARCH_MISMATCH",
	} {
		t.Setenv("SHARDFEED_CUDNN", path)
		if _, err := g.open(); err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, ErrDisabled) != (path == "none") {
			t.Errorf("with %s, got %v, want %q", path, err, want)
		}
	}
	if left := cudasim.Now().Descriptors; left != 0 {
		t.Errorf("the failures have leaked %d descriptors", left)
	}
}

func TestClosedHandleIsAnError(t *testing.T) {
	g := openSimulatorOrSkip(t)
	h, err := g.open()
	g.check(err)
	c, err := g.prepare(h, oddShapes[0], Forward, precision.TF32)
	g.check(err)
	g.check(g.device.Do(func(*cuda.Thread) error { return h.Close() }))
	_, prepareErr := g.prepare(h, oddShapes[0], Forward, precision.TF32)
	queueErr := g.device.Do(func(*cuda.Thread) error { return c.Queue(g.scratch, g.scratch+16, g.scratch+32, g.scratch+256) })
	if prepareErr != errClosed || queueErr != errClosed {
		t.Errorf("after Close, Prepare returns %v and Queue returns %v, want %v", prepareErr, queueErr, errClosed)
	}
}

// NVIDIA's library accepts the descriptors, and computes the same output dimensions. These calls need no GPU and no
// handle.
func TestRealLibraryAcceptsDescriptors(t *testing.T) {
	if *realLibrary == "" {
		t.Skip("it needs NVIDIA's library: see the flag -cudnn")
	}
	library, err := nvidia.Open(*realLibrary, functions...)
	if err != nil {
		t.Fatal(err)
	}
	h := &Handle{library: library}
	var outputDim func(conv, x, w uintptr, n, c, height, width *int32) int32
	var getTensor func(tensor uintptr, dataType, n, c, height, width, nStride, cStride, heightStride, widthStride *int32) int32
	library.Bind(&outputDim, "cudnnGetConvolution2dForwardOutputDim")
	library.Bind(&getTensor, "cudnnGetTensor4dDescriptor")
	resNetStem := Shape{Rows: 256, Height: 224, Width: 224, In: 3, Out: 64, Kernel: 7, Stride: 2, Padding: 3}
	for _, p := range precisions {
		for _, s := range append([]Shape{resNetStem}, oddShapes...) {
			c := &Convolution{h: h}
			if err := c.describe(s, p); err != nil {
				t.Fatalf("%s, %+v: %v", p, s, err)
			}
			var computed, described, strides [4]int32 // in the order N, C, H and W
			outputStatus := outputDim(c.conv, c.x, c.w, &computed[0], &computed[1], &computed[2], &computed[3])
			tensorStatus := getTensor(c.y, new(int32), &described[0], &described[1], &described[2], &described[3],
				&strides[0], &strides[1], &strides[2], &strides[3])
			if err := c.Close(); err != nil || outputStatus != 0 || tensorStatus != 0 {
				t.Fatalf("%s, %+v: the queries return %d and %d, and Close returns %v", p, s, outputStatus, tensorStatus, err)
			}
			if computed != described {
				t.Errorf("%s, %+v: cuDNN computes the output %v, but y is %v", p, s, computed, described)
			}
			channels, height, width := described[1], described[2], described[3]
			if want := [4]int32{height * width * channels, 1, width * channels, channels}; strides != want {
				t.Errorf("%s, %+v: y has the strides %v, want %v", p, s, strides, want)
			}
		}
	}
}
