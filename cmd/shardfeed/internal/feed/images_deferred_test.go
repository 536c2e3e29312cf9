//go:build unix

package feed

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/deferred"
)

// newTwoPixelRequest writes a 2×1 image to the input buffer, and returns a request for two results: the mirrored
// image in Pillow's layout, and the red channel mapped through a lookup table.
func (c *imageClient) newTwoPixelRequest() *DeferredImages {
	copy(c.input, []byte{1, 2, 3, 0, 4, 5, 6, 0})
	for v := range 256 {
		c.input[64+2*v], c.input[64+2*v+1] = byte(v), byte(10*v)
	}
	mirror := []deferred.Operation{{Op: "transpose", Args: []float64{0}}}
	return &DeferredImages{Inputs: []DeferredInput{{Data: ByteRange{1, 0, 8}, Depth: 4, Width: 2, Height: 1, Results: []DeferredResult{
		{Operations: mirror, Channels: 3, Form: "image", Output: ByteRange{1, len(c.input) + 4, 8}, Fresh: true},
		{Channels: 1, Form: "planes", Table: ByteRange{1, 64, 512}, Output: ByteRange{1, len(c.input), 4}, Fresh: true},
	}}}}
}

func TestComputeWritesResultsAndReportsUnsupportedOps(t *testing.T) {
	c := startImageServer(t)
	d := c.newTwoPixelRequest()
	if kind, answer := c.call(ImageCall{Deferred: d}); kind != resultAnswer || string(answer) != "[]" {
		t.Fatalf("got response %s, want an empty list of rejected results", answer)
	}
	if want := []byte{1, 10, 4, 40, 4, 5, 6, 255, 1, 2, 3, 255, 0}; !bytes.HasPrefix(c.output, want) {
		t.Errorf("the output is %v, want %v", c.output[:len(want)], want)
	}
	d.Inputs[0].Results[1].Operations = []deferred.Operation{{Op: "emboss"}}
	var refused []RejectedResult
	_, answer := c.call(ImageCall{Deferred: d})
	if err := json.Unmarshal(answer, &refused); err != nil || len(refused) != 1 || refused[0].Result != 1 || refused[0].Error == "" {
		t.Errorf("got response %s, want result 1 to be rejected with an error", answer)
	}
}

func TestComputeWritesStridedResults(t *testing.T) {
	c := startImageServer(t)
	d := c.newTwoPixelRequest()
	axes := []deferred.Axis{{Length: 2, Source: -4, Target: 3}, {Length: 2, Source: 1, Target: 1}}
	d.Inputs[0].Results = []DeferredResult{{Channels: 3, Form: "strided", Origin: 5, Axes: axes, Output: ByteRange{1, len(c.input), 5}}}
	c.output[2] = 99
	if kind, answer := c.call(ImageCall{Deferred: d}); kind != resultAnswer || string(answer) != "[]" {
		t.Fatalf("got response %s, want an empty list of rejected results", answer)
	}
	if want := []byte{5, 6, 99, 2, 3, 0}; !bytes.HasPrefix(c.output, want) {
		t.Errorf("the output is %v, want %v", c.output[:len(want)], want)
	}
}

func TestComputeRejectsMalformedRequests(t *testing.T) {
	c := startImageServer(t)
	for name, spoil := range map[string]func(*DeferredInput){
		"depth":      func(s *DeferredInput) { s.Depth = 2 },
		"width":      func(s *DeferredInput) { s.Width = 3 },
		"data":       func(s *DeferredInput) { s.Data.Offset = 1 << 30 },
		"channels":   func(s *DeferredInput) { s.Results[1].Channels = 0 },
		"form":       func(s *DeferredInput) { s.Results[1].Form = "" },
		"table":      func(s *DeferredInput) { s.Results[1].Table.Size = 768 },
		"with table": func(s *DeferredInput) { s.Results[1].Form = "image" },
		"output":     func(s *DeferredInput) { s.Results[0].Output.Offset = -8 },
	} {
		d := c.newTwoPixelRequest()
		spoil(&d.Inputs[0])
		if kind, answer := c.call(ImageCall{Deferred: d}); kind != failureAnswer {
			t.Errorf("%s: got response %s, want a failure", name, answer)
		}
	}
}
