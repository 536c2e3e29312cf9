package feed

import (
	"context"
	"fmt"
	"runtime"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/torchrand"
)

const (
	maxParsedTransforms = 256     // bounds the cache, since a schedule may change the transform every batch
	minParallelBytes    = 1 << 16 // for smaller output images, waking threads costs more than it saves
)

// RawImages is a request to transform images that are already decoded. The images share one random number generator
// and consume it in order, as they would in a Python loop. Go therefore stops at the first image that fails. Python
// transforms that image itself, and repeats the call with a larger Start.
//
// The response consists of int64 values: the number of images transformed, and then the number of random words that
// each consumed. If an image failed, its error message follows.
type RawImages struct {
	Groups []RawImageGroup `json:"Sources"`
	Order  []int           // for each image, an index into Groups; may be empty if there is only one group
	Start  int             // index of the first image to transform

	Generator ByteRange // the result of torch.Generator.get_state; empty if no transform is random
	Output    ByteRange // destination array, with one image per row
	Count     int       // total number of images
	Fresh     bool      // true if the pages of Output have not been allocated yet
}

// RawImageGroup describes the images in a [RawImages] request that share a memory layout and a transform.
type RawImageGroup struct {
	Ops    string // a JSON-encoded augment.List
	Layout images.RawLayout
	Input  ByteRange // the concatenated pixels of the images
}

// rawImage is a decoded image, together with the transform to apply and the destination buffer.
type rawImage struct {
	transform     images.RawRecipe
	layout        *images.RawLayout
	input, output []byte
}

// runRaw transforms the decoded images in req, stopping at the first failure. It returns the response in the format
// described at RawImages.
func (s *imageServer) runRaw(req *RawImages) ([][]byte, error) {
	images, err := s.resolveRawImages(req)
	if err != nil {
		return nil, err
	}
	state, err := s.resolveRange(req.Generator)
	if err != nil {
		return nil, err
	}
	rand := torchrand.New(0)
	if len(state) > 0 {
		if err := rand.SetState(state); err != nil {
			return nil, err
		}
	}
	drawn := make([]int64, 0, len(images))
	isDeterministic := len(state) == 0
	hasEnoughWork := len(images) > 1 && len(images[0].output) >= minParallelBytes
	if isDeterministic && hasEnoughWork && runtime.GOMAXPROCS(0) > 1 {
		err := parallel.For(context.Background(), len(images), runtime.GOMAXPROCS(0), func(_ context.Context, i int) error {
			return images[i].run(torchrand.New(0))
		})
		if err == nil { // on error, the sequential loop below finds the first failing image
			drawn = drawn[:len(images)]
		}
	}
	var failure []byte
	for _, m := range images[len(drawn):] {
		before := rand.Drawn()
		if err := m.run(rand); err != nil {
			failure = []byte(truncate(err.Error()))
			break
		}
		drawn = append(drawn, int64(rand.Drawn()-before))
	}
	return [][]byte{append(appendInt64s(appendInt64s(nil, int64(len(drawn))), drawn...), failure...)}, nil
}

// run applies the transform to m.input and writes the result to m.output. A panic is returned as an error.
func (m rawImage) run(rand *torchrand.MT19937) (err error) {
	defer recoverInto(&err)
	return m.transform(m.output, m.input, *m.layout, rand)
}

// resolveRawImages validates req and returns the images from index req.Start onward, with their inputs and outputs
// resolved to slices of shared memory.
func (s *imageServer) resolveRawImages(req *RawImages) ([]rawImage, error) {
	output, err := s.resolveRange(req.Output)
	if err != nil {
		return nil, err
	}
	isValidStart := 0 <= req.Start && req.Start < req.Count
	isValidOrder := len(req.Order) == 0 || len(req.Order) == req.Count
	if !isValidStart || !isValidOrder || req.Count > len(output) {
		return nil, fmt.Errorf("feed: internal error: inconsistent sizes in a request for %d raw images "+
			"(start index %d, %d output bytes, %d group indices)", req.Count, req.Start, len(output), len(req.Order))
	}
	groups := make([]rawImage, len(req.Groups)) // each input shrinks as the group's images are consumed
	for i := range req.Groups {
		group := &req.Groups[i]
		if !group.Layout.IsValid() {
			return nil, fmt.Errorf("feed: internal error: group %d of the raw images has invalid memory layout %v", i, group.Layout)
		}
		groups[i].layout = &group.Layout
		if groups[i].transform, err = s.parseTransform(group.Ops); err != nil {
			return nil, err
		}
		if groups[i].input, err = s.resolveRange(group.Input); err != nil {
			return nil, err
		}
	}
	images := make([]rawImage, req.Count)
	rowSize := len(output) / req.Count
	for i := range images {
		number := 0
		if len(req.Order) > 0 {
			number = req.Order[i]
		}
		if number < 0 || number >= len(groups) || len(groups[number].input) < groups[number].layout.Len() {
			return nil, fmt.Errorf("feed: internal error: pixel data is missing for raw image %d", i)
		}
		group := &groups[number]
		size := group.layout.Len()
		images[i] = rawImage{group.transform, group.layout, group.input[:size], output[i*rowSize:][:rowSize]}
		group.input = group.input[size:]
	}
	if req.Fresh {
		prefault(output)
	}
	return images[req.Start:], nil
}

// parseTransform parses ops, a JSON list of image operations. It caches the result, because parsing takes as long as
// transforming dozens of small images.
func (s *imageServer) parseTransform(ops string) (images.RawRecipe, error) {
	if transform, ok := s.parsedOps[ops]; ok {
		return transform, nil
	}
	transform, err := images.ParseRawRecipe([]byte(ops))
	if err != nil {
		return nil, err
	}
	if s.parsedOps == nil || len(s.parsedOps) == maxParsedTransforms {
		s.parsedOps = map[string]images.RawRecipe{}
	}
	s.parsedOps[ops] = transform
	return transform, nil
}
