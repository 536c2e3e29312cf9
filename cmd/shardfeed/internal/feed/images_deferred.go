package feed

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"github.com/shardfeed/shardfeed/internal/images/deferred"
)

// DeferredImages is a request to run the image operations that Python has recorded. See package deferred for the
// meaning of the fields. The response is a JSON list of [RejectedResult] values.
type DeferredImages struct {
	WidthFirst bool            // whether Pillow is older than version 13, as in augment.Resize
	Inputs     []DeferredInput `json:"Sources"`
}

// DeferredInput is the wire format of a deferred.Input. Its data is in shared memory.
type DeferredInput struct {
	Data          ByteRange
	Depth         int
	Width, Height int
	Results       []DeferredResult
}

// DeferredResult is the wire format of a deferred.Result. Its lookup table and output are in shared memory.
type DeferredResult struct {
	Operations []deferred.Operation `json:"Steps"` // recorded Pillow calls, not training steps
	Channels   int
	Form       deferred.Form
	Origin     int
	Axes       []deferred.Axis
	Table      ByteRange
	Output     ByteRange
	Fresh      bool // true if the pages of Output have not been allocated yet
}

// RejectedResult identifies an output image that Go could not compute, so Python must compute it instead.
type RejectedResult struct {
	Input  int `json:"Source"` // index into DeferredImages.Inputs
	Result int // index into that input's Results
	Error  string
}

// runDeferred handles ImageCall.Deferred. It replays the recorded image operations into shared memory, and returns a
// JSON list of the outputs that it could not compute.
func (s *imageServer) runDeferred(d *DeferredImages) ([][]byte, error) {
	inputs := make([]deferred.Input, len(d.Inputs))
	for i := range inputs {
		var err error
		if inputs[i], err = s.resolveDeferredInput(&d.Inputs[i]); err != nil {
			return nil, fmt.Errorf("cannot process image %d received from Python: %w", i, err)
		}
	}
	s.replayer.Replay(inputs, d.WidthFirst)
	refused := []RejectedResult{}
	for i, input := range inputs {
		for j, result := range input.Results {
			if result.Refusal != nil {
				refused = append(refused, RejectedResult{i, j, truncate(result.Refusal.Error())})
			}
		}
	}
	text, err := json.Marshal(refused)
	return [][]byte{text}, err
}

// resolveDeferredInput validates d and converts it to a deferred.Input, resolving its byte ranges to slices of shared
// memory.
func (s *imageServer) resolveDeferredInput(d *DeferredInput) (input deferred.Input, err error) {
	input = deferred.Input{Depth: d.Depth, Width: d.Width, Height: d.Height}
	if input.Data, err = s.resolveRange(d.Data); err != nil {
		return input, err
	}
	switch size := len(input.Data); {
	case d.Depth != deferred.File && d.Depth != deferred.Gray && d.Depth != deferred.RGB:
		return input, fmt.Errorf("internal error: invalid image depth of %d bytes per pixel: "+
			"must be 1 (grayscale), 4 (RGB) or 0 (encoded file)", d.Depth)
	case d.Width < 0 || d.Height < 0:
		return input, fmt.Errorf("invalid image size %d×%d: width and height must not be negative", d.Width, d.Height)
	case d.Depth != deferred.File && float64(d.Depth)*float64(d.Width)*float64(d.Height) != float64(size): // an int could overflow
		return input, fmt.Errorf("internal error: the pixel data has %d bytes, "+
			"which is the wrong size for a %d×%d image with %d bytes per pixel",
			size, d.Width, d.Height, d.Depth)
	}
	input.Results = make([]deferred.Result, len(d.Results))
	for j := range d.Results {
		if input.Results[j], err = s.resolveDeferredResult(&d.Results[j]); err != nil {
			return input, fmt.Errorf("result %d: %w", j, err)
		}
	}
	return input, nil
}

// resolveDeferredResult validates d and converts it to a deferred.Result, resolving its byte ranges to slices of
// shared memory.
func (s *imageServer) resolveDeferredResult(d *DeferredResult) (r deferred.Result, err error) {
	r = deferred.Result{Operations: d.Operations, Channels: d.Channels, Form: d.Form, Origin: d.Origin, Axes: d.Axes}
	if r.Table, err = s.resolveRange(d.Table); err != nil {
		return r, err
	}
	if r.Output, err = s.resolveRange(d.Output); err != nil {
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
		pages := s.regions[b.Memory][b.Offset-b.Offset%os.Getpagesize() : b.Offset+b.Size]
		r.Prepare = func() { prefault(pages) }
	}
	return r, nil
}
