package feed

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"github.com/shardfeed/shardfeed/internal/deferred"
)

// DeferredImages describes images whose operations Python has recorded. Package deferred explains
// the fields. The result is a list of each [Refused], in JSON.
type DeferredImages struct {
	WidthFirst bool            // whether Pillow is older than version 13, as in augment.Resize
	Inputs     []DeferredInput `json:"Sources"`
}

// DeferredInput is a deferred.Input in Python's memory.
type DeferredInput struct {
	Data          ByteRange
	Depth         int
	Width, Height int
	Results       []DeferredResult
}

// DeferredResult is a deferred.Result in Python's memory.
type DeferredResult struct {
	Operations []deferred.Operation `json:"Steps"` // Pillow's calls, not training steps
	Channels   int
	Form       deferred.Form
	Origin     int
	Axes       []deferred.Axis
	Table      ByteRange
	Output     ByteRange
	Fresh      bool // whether Output has no pages yet
}

// Refused names a result that Python must compute.
type Refused struct {
	Input  int `json:"Source"` // an index in DeferredImages.Inputs
	Result int // an index in its Results
	Error  string
}

// runDeferred returns the result of ImageCall.Deferred.
func (s *imageServer) runDeferred(d *DeferredImages) ([][]byte, error) {
	inputs := make([]deferred.Input, len(d.Inputs))
	for i := range inputs {
		var err error
		if inputs[i], err = s.deferredInput(&d.Inputs[i]); err != nil {
			return nil, fmt.Errorf("cannot process image %d received from Python: %w", i, err)
		}
	}
	s.replayer.Replay(inputs, d.WidthFirst)
	refused := []Refused{}
	for i, input := range inputs {
		for j, result := range input.Results {
			if result.Refusal != nil {
				refused = append(refused, Refused{i, j, truncated(result.Refusal.Error())})
			}
		}
	}
	text, err := json.Marshal(refused)
	return [][]byte{text}, err
}

// deferredInput checks an input, and finds its memory.
func (s *imageServer) deferredInput(d *DeferredInput) (input deferred.Input, err error) {
	input = deferred.Input{Depth: d.Depth, Width: d.Width, Height: d.Height}
	if input.Data, err = s.bytesOf(d.Data); err != nil {
		return input, err
	}
	switch size := len(input.Data); {
	case d.Depth != deferred.File && d.Depth != deferred.Gray && d.Depth != deferred.RGB:
		return input, fmt.Errorf("internal error: invalid image depth of %d bytes per pixel: "+
			"must be 1 (grayscale), 4 (RGB) or 0 (encoded file)", d.Depth)
	case d.Width < 0 || d.Height < 0:
		return input, fmt.Errorf("invalid image size %d×%d: width and height must not be negative", d.Width, d.Height)
	case d.Depth != deferred.File && float64(d.Depth)*float64(d.Width)*float64(d.Height) != float64(size): // an int could overflow
		return input, fmt.Errorf("internal error: the pixel data has %d bytes, which is the wrong size for a %d×%d image with %d bytes per pixel", size, d.Width, d.Height, d.Depth)
	}
	input.Results = make([]deferred.Result, len(d.Results))
	for j := range d.Results {
		if input.Results[j], err = s.deferredResult(&d.Results[j]); err != nil {
			return input, fmt.Errorf("result %d: %w", j, err)
		}
	}
	return input, nil
}

// deferredResult checks a result, and finds its memory.
func (s *imageServer) deferredResult(d *DeferredResult) (r deferred.Result, err error) {
	r = deferred.Result{Operations: d.Operations, Channels: d.Channels, Form: d.Form, Origin: d.Origin, Axes: d.Axes}
	if r.Table, err = s.bytesOf(d.Table); err != nil {
		return r, err
	}
	if r.Output, err = s.bytesOf(d.Output); err != nil {
		return r, err
	}
	switch {
	case r.Channels != 1 && r.Channels != 3:
		return r, fmt.Errorf("invalid number of image channels %d: must be 1 or 3", r.Channels)
	case !slices.Contains([]deferred.Form{deferred.Image, deferred.Planes, deferred.Interleaved, deferred.Strided}, r.Form):
		return r, fmt.Errorf("internal error: unknown image output format %q", r.Form)
	case len(r.Table) == 0:
	case r.Form == deferred.Image:
		return r, fmt.Errorf("internal error: cannot apply a pixel lookup table to image output format %q", r.Form)
	case !slices.Contains([]int{1, 2, 4, 8}, r.ValueSize()) || len(r.Table) != 256*r.Channels*r.ValueSize():
		return r, fmt.Errorf("internal error: invalid pixel lookup table size of %d bytes for %d channels", len(r.Table), r.Channels)
	}
	if b := d.Output; d.Fresh && b.Size > 0 {
		pages := s.memories[b.Memory][b.Offset-b.Offset%os.Getpagesize() : b.Offset+b.Size]
		r.Prepare = func() { populate(pages) }
	}
	return r, nil
}
