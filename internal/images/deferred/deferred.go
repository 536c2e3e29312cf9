// Package deferred defines how a deferred image is described to Go. A deferred image is one whose Pillow
// calls Python has recorded instead of running them. python/shardfeed/_deferred/__init__.py explains when
// that happens, and when the pixels are computed. This package has only the types.
//
// An [Input] is an image file, or pixels that Pillow has already decoded. It lists each [Result] that is
// made from it, so that a file is decoded once for all its views. A Result has the recorded calls, each
// as an [Operation], the layout that Python wants, and the memory to write to.
//
// For example, a program opens a JPEG file of 640×480 pixels as RGB, crops it, resizes the crop with
// the bilinear filter, flips it, and makes a tensor of float32:
//
//	Input{Data: file, Depth: File, Width: 640, Height: 480, Results: []Result{{
//		Operations: []Operation{
//			{Op: "crop", Args: []float64{100, 40, 500, 440}},
//			{Op: "resize", Args: []float64{224, 224, 2}},
//			{Op: "transpose", Args: []float64{0}},
//		},
//		Channels: 3,
//		Form:     Planes,
//		Table:    table,  // 3×256 float32 values, or 3,072 bytes
//		Output:   output, // 3×224×224 float32 values, or 602,112 bytes
//	}}}
//
// Conversion to floats and normalization aren't operations. They map each byte of a channel to one value,
// so Python computes those 256 values, and sends them as the table.
//
// The command receives these descriptions in JSON, with ranges of shared memory in place of the byte
// slices: see DeferredImages in cmd/shardfeed/internal/feed. images.Replayer computes them. For each
// Result, it either writes exactly the pixels that Pillow would, or sets [Result.Refusal]. A refusal
// only costs time, because Python then runs the recorded calls in Pillow.
package deferred

// Values of [Input.Depth]. For decoded images, the value is the number of bytes per pixel.
const (
	File = 0 // an image file, which is decoded as by Image.open(file).convert("RGB")
	Gray = 1 // one byte per pixel
	RGB  = 4 // red, green, blue, and an unused byte
)

// Input is a source image, together with all the results to compute from it.
type Input struct {
	Data          []byte // the file contents, or pixel rows without padding; read-only
	Depth         int
	Width, Height int // for a file, the size that Pillow has read from its header
	Results       []Result
}

// Operation is one recorded call of Pillow or PyTorch. These are the values of Op, and their Args:
//
//	crop           left, top, right, bottom; pixels outside the image are black
//	resize         width, height, filter, and optionally the box x0, y0, x1, y1
//	tensor_resize  width, height, filter: PyTorch's antialiased interpolate of uint8, which rounds differently
//	transpose      Pillow's method
//	affine         width, height, a, b, c, d, e, f, filter, red, green, blue
//	pad            left, top, right, bottom, red, green, blue
//	gaussian_blur  radius x, radius y
//	hue            a shift from 0 to 255
//	brightness, contrast, color, sharpness: a factor
//	point, gray, autocontrast, equalize: none
//
// Filters and methods have Pillow's numbers. Operations treat a gray image as three equal channels.
type Operation struct {
	Op    string
	Args  []float64
	Table []byte // for point: 256 values each for red, green and blue

	// RoundColors selects the arithmetic of Pillow 13.1 and later, as in augment.ColorJitter. It affects
	// brightness, contrast, color, sharpness and autocontrast.
	RoundColors bool
}

// Form is the layout of the values in [Result.Output].
type Form string

// The supported output layouts.
const (
	Image       Form = "image"       // Pillow's layout: one byte per gray pixel, or red, green, blue and 255
	Planes      Form = "planes"      // channels×height×width
	Interleaved Form = "interleaved" // height×width×channels
	Strided     Form = "strided"     // a custom layout, described by [Result.Axes]
)

// Axis describes one of the nested loops that write a [Strided] result, such as an image split into patches, or an
// image within a larger tensor. Each iteration advances both the source and the output position.
type Axis struct {
	Length int // number of iterations
	Source int // source stride: 1 per channel, 4 per pixel, 4×width per row; may be 0 or negative
	Target int // output stride, in elements
}

// Result is an image to compute from an [Input].
type Result struct {
	Operations []Operation
	Channels   int // 1 or 3
	Form       Form
	// Origin and Axes apply only to Strided. Origin is the source offset of the first element of Output, in the same
	// units as [Axis.Source]. The last axis is the innermost loop. Elements that the loops skip are not written.
	Origin int
	Axes   []Axis
	// Table is an optional lookup table for all forms except Image. It contains 256 values per channel, each 1, 2, 4
	// or 8 bytes long. These values are written to Output instead of the image's bytes.
	Table  []byte
	Output []byte
	// Prepare, if not nil, is called just before Output is written.
	Prepare func()
	// Refusal is the reason why the result could not be computed, or nil on success.
	Refusal error
}

// ValueSize returns the size of a value in Output, in bytes.
func (r *Result) ValueSize() int { return max(len(r.Table)/(256*r.Channels), 1) }
