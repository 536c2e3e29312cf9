package feed

import (
	"context"
	"fmt"
	"runtime"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/encoding/rawimage"
	"github.com/shardfeed/shardfeed/internal/torchrand"
)

const (
	maxParsedTransforms = 256     // a schedule may change the transform for each batch
	minParallelRow      = 1 << 16 // bytes. For smaller results, waking threads costs more than it saves.
)

// RawImages are decoded images to transform. They draw from one random generator, one after the other, as
// in a Python loop. So Go stops at an image that fails. Python makes that one, and calls again with a later Start.
//
// The result has int64 values: the number of images that were made, and for each the number of
// random words that it has drawn. If an image has failed, its error follows.
type RawImages struct {
	Groups []RawImageGroup `json:"Sources"`
	Order  []int           // for each image, an index in Groups. It may be empty if there is one group.
	Start  int             // the first image to make

	Generator ByteRange // has the result of torch.Generator.get_state. It is empty if no transform draws.
	Output    ByteRange // has a row for each image
	Count     int       // of the images
	Fresh     bool      // whether Output has no pages yet
}

// RawImageGroup has the images of a [RawImages] that share a layout and a transform.
type RawImageGroup struct {
	Ops    string // the JSON of an augment.List
	Layout rawimage.Layout
	Input  ByteRange // has the images, one after the other
}

// rawImage is one of the RawImages, and the memory for its result.
type rawImage struct {
	transform  rawimage.Recipe
	layout     *rawimage.Layout
	input, row []byte
}

// runRaw returns the result of ImageCall.Raw.
func (s *imageServer) runRaw(all *RawImages) ([][]byte, error) {
	images, err := s.imagesOf(all)
	if err != nil {
		return nil, err
	}
	state, err := s.bytesOf(all.Generator)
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
	if len(state) == 0 && len(images) > 1 && len(images[0].row) >= minParallelRow && runtime.GOMAXPROCS(0) > 1 {
		err := parallel.For(context.Background(), len(images), runtime.GOMAXPROCS(0), func(_ context.Context, i int) error {
			return images[i].run(torchrand.New(0))
		})
		if err == nil { // otherwise the loop below finds the first that fails
			drawn = drawn[:len(images)]
		}
	}
	var failure []byte
	for _, m := range images[len(drawn):] {
		before := rand.Drawn()
		if err := m.run(rand); err != nil {
			failure = []byte(truncated(err.Error()))
			break
		}
		drawn = append(drawn, int64(rand.Drawn()-before))
	}
	return [][]byte{append(encode(encode(nil, int64(len(drawn))), drawn...), failure...)}, nil
}

// run makes the image.
func (m rawImage) run(rand *torchrand.MT19937) (err error) {
	defer recoverInto(&err)
	return m.transform(m.row, m.input, *m.layout, rand)
}

// imagesOf checks a request, and returns its images from Start.
func (s *imageServer) imagesOf(all *RawImages) ([]rawImage, error) {
	output, err := s.bytesOf(all.Output)
	if err != nil {
		return nil, err
	}
	if all.Start < 0 || all.Start >= all.Count || all.Count > len(output) || len(all.Order) != 0 && len(all.Order) != all.Count {
		return nil, fmt.Errorf("feed: internal error: inconsistent sizes in a request for %d raw images "+
			"(start index %d, %d output bytes, %d group indices)", all.Count, all.Start, len(output), len(all.Order))
	}
	groups := make([]rawImage, len(all.Groups)) // each with the input that is left
	for i := range all.Groups {
		group := &all.Groups[i]
		if !group.Layout.IsValid() {
			return nil, fmt.Errorf("feed: internal error: group %d of the raw images has invalid memory layout %v", i, group.Layout)
		}
		groups[i].layout = &group.Layout
		if groups[i].transform, err = s.parse(group.Ops); err != nil {
			return nil, err
		}
		if groups[i].input, err = s.bytesOf(group.Input); err != nil {
			return nil, err
		}
	}
	images := make([]rawImage, all.Count)
	rowSize := len(output) / all.Count
	for i := range images {
		number := 0
		if len(all.Order) > 0 {
			number = all.Order[i]
		}
		if number < 0 || number >= len(groups) || len(groups[number].input) < groups[number].layout.Len() {
			return nil, fmt.Errorf("feed: internal error: pixel data is missing for raw image %d", i)
		}
		group := &groups[number]
		size := group.layout.Len()
		images[i] = rawImage{group.transform, group.layout, group.input[:size], output[i*rowSize:][:rowSize]}
		group.input = group.input[size:]
	}
	if all.Fresh {
		populate(output)
	}
	return images[all.Start:], nil
}

// parse returns the transform for some operations. It caches the result, because parsing takes as long as
// transforming dozens of small images.
func (s *imageServer) parse(ops string) (rawimage.Recipe, error) {
	if transform, ok := s.parsedOps[ops]; ok {
		return transform, nil
	}
	transform, err := rawimage.Parse([]byte(ops))
	if err != nil {
		return nil, err
	}
	if s.parsedOps == nil || len(s.parsedOps) == maxParsedTransforms {
		s.parsedOps = map[string]rawimage.Recipe{}
	}
	s.parsedOps[ops] = transform
	return transform, nil
}
