package feed

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/shardfeed/shardfeed/internal/deferred"
)

// twoPixels returns a call that mirrors two pixels into Pillow's layout, and looks up their red.
func (c *recipeClient) twoPixels() *Deferred {
	copy(c.input, []byte{1, 2, 3, 0, 4, 5, 6, 0})
	for v := range 256 {
		c.input[64+2*v], c.input[64+2*v+1] = byte(v), byte(10*v)
	}
	mirror := []deferred.Step{{Op: "transpose", Args: []float64{0}}}
	return &Deferred{Sources: []DeferredSource{{Data: Block{1, 0, 8}, Depth: 4, Width: 2, Height: 1, Results: []DeferredResult{
		{Steps: mirror, Channels: 3, Form: "image", Output: Block{1, len(c.input) + 4, 8}, Fresh: true},
		{Channels: 1, Form: "planes", Table: Block{1, 64, 512}, Output: Block{1, len(c.input), 4}, Fresh: true},
	}}}}
}

func TestComputeWritesResultsAndListsRefusals(t *testing.T) {
	c := dialRecipes(t)
	d := c.twoPixels()
	if kind, answer := c.call(RecipeCall{Compute: d}); kind != resultAnswer || string(answer) != "[]" {
		t.Fatalf("the answer is %s", answer)
	}
	if want := []byte{1, 10, 4, 40, 4, 5, 6, 255, 1, 2, 3, 255, 0}; !bytes.HasPrefix(c.output, want) {
		t.Errorf("the output is %v, want %v", c.output[:len(want)], want)
	}
	d.Sources[0].Results[1].Steps = []deferred.Step{{Op: "emboss"}}
	var refused []Refused
	_, answer := c.call(RecipeCall{Compute: d})
	if err := json.Unmarshal(answer, &refused); err != nil || len(refused) != 1 || refused[0].Result != 1 || refused[0].Error == "" {
		t.Errorf("the answer is %s", answer)
	}
}

func TestComputeFailsForMalformedRequests(t *testing.T) {
	c := dialRecipes(t)
	for name, spoil := range map[string]func(*DeferredSource){
		"depth":      func(s *DeferredSource) { s.Depth = 2 },
		"width":      func(s *DeferredSource) { s.Width = 3 },
		"data":       func(s *DeferredSource) { s.Data.Offset = 1 << 30 },
		"channels":   func(s *DeferredSource) { s.Results[1].Channels = 0 },
		"form":       func(s *DeferredSource) { s.Results[1].Form = "" },
		"table":      func(s *DeferredSource) { s.Results[1].Table.Size = 768 },
		"with table": func(s *DeferredSource) { s.Results[1].Form = "image" },
		"output":     func(s *DeferredSource) { s.Results[0].Output.Offset = -8 },
	} {
		d := c.twoPixels()
		spoil(&d.Sources[0])
		if kind, answer := c.call(RecipeCall{Compute: d}); kind != failureAnswer {
			t.Errorf("%s: the answer is %s", name, answer)
		}
	}
}
