// Package deferred describes images whose operations Python has recorded instead of running them.
//
// An image is a [Source] and a list of steps, each of which stands for one function of Pillow. The
// command receives these descriptions, and images.Replayer computes them. It gives Pillow's pixels bit
// for bit, or refuses the result. A refusal only costs time: Python then runs the steps in Pillow.
package deferred

// The values of [Source.Depth].
const (
	File = 0 // an image file, which is read as by Image.open(file).convert("RGB")
	Gray = 1 // a byte for each pixel
	RGB  = 4 // red, green, blue, and a byte of any value
)

// Source is an image, and all that is made of it.
type Source struct {
	Data          []byte // is never changed. Lines of pixels have no gaps.
	Depth         int
	Width, Height int
	Results       []Result
}

// Step is one operation. These are its names and arguments:
//
//	crop           left, top, right, bottom; outside the image is black
//	resize         width, height, filter, and optionally the box x0, y0, x1, y1
//	transpose      Pillow's method
//	affine         width, height, a, b, c, d, e, f, filter, red, green, blue
//	pad            left, top, right, bottom, red, green, blue
//	gaussian_blur  radius x, radius y
//	hue            a shift from 0 to 255
//	brightness, contrast, color, sharpness: a factor
//	point, gray, autocontrast, equalize: none
//
// Filters have Pillow's numbers. A gray image has three equal channels.
type Step struct {
	Op    string
	Args  []float64
	Table []byte // for point: 256 values each for red, green and blue
}

// Form is the order of the values in [Result.Output].
type Form string

// The forms.
const (
	Image       Form = "image"       // as in Pillow: a byte for gray, or red, green, blue and 255
	Planes      Form = "planes"      // channels×height×width
	Interleaved Form = "interleaved" // height×width×channels
)

// Result is an image to compute.
type Result struct {
	Steps    []Step
	Channels int // 1 or 3
	Form     Form
	// Table replaces each byte of Planes or Interleaved, unless it is empty. It has 256 values for
	// each channel, of 1, 2, 4 or 8 bytes.
	Table  []byte
	Output []byte
	// Prepare is called just before Output is written, unless it is nil.
	Prepare func()
	// Refusal is set if the result wasn't computed.
	Refusal error
}

// ValueSize returns the bytes of a value in the table, or 1 if there is none.
func (r *Result) ValueSize() int { return max(len(r.Table)/(256*r.Channels), 1) }
