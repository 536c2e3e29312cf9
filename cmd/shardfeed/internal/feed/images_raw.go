package feed

import (
	"context"
	"errors"
	"fmt"
	"runtime"

	"github.com/shardfeed/shardfeed/internal/parallel"
	"github.com/shardfeed/shardfeed/internal/rawimage"
	"github.com/shardfeed/shardfeed/internal/torchrand"
)

const (
	maxParsedTransforms = 256     // a schedule may change the recipe for each batch
	minParallelRow      = 1 << 16 // bytes. For smaller results, waking threads costs more than it saves.
)

// Series is images in memory that draw from one generator, one after the other. So an image that
// fails ends the series.
//
// The result has int64 values: the number of images that were made, and for each the number of
// words that it has drawn. If an image has failed, its error follows.
type RawImages struct {
	Sources []RawImageGroup
	Order   []int // for each image, an index in Sources. It may be empty if there is one source.
	Start   int   // the first image to make

	Generator ByteRange // has the result of torch.Generator.get_state. It is empty if no recipe draws.
	Output    ByteRange // has a row for each image
	Count     int       // of the images
	Fresh     bool      // whether Output has no pages yet
}

// RawImageGroup is the images of a [Series] that have one layout and one recipe.
type RawImageGroup struct {
	Ops    string // the JSON of an augment.List
	Layout rawimage.Layout
	Input  ByteRange // has the images, one after the other
}

// rawImage is an image of a Series, and the memory for its result.
type rawImage struct {
	recipe     rawimage.Recipe
	layout     *rawimage.Layout
	input, row []byte
}

func (s *imageServer) series(all *RawImages) ([][]byte, error) {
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
			failure = []byte(short(err.Error()))
			break
		}
		drawn = append(drawn, int64(rand.Drawn()-before))
	}
	return [][]byte{append(encode(encode(nil, int64(len(drawn))), drawn...), failure...)}, nil
}

// run makes the image. A panic is an error too: Python can still make that sample.
func (m rawImage) run(rand *torchrand.MT19937) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	return m.recipe(m.row, m.input, *m.layout, rand)
}

// imagesOf checks a series, and returns its images from Start.
func (s *imageServer) imagesOf(all *RawImages) ([]rawImage, error) {
	output, err := s.bytesOf(all.Output)
	if err != nil {
		return nil, err
	}
	if all.Start < 0 || all.Start >= all.Count || all.Count > len(output) || len(all.Order) != 0 && len(all.Order) != all.Count {
		return nil, errors.New("feed: the series has no images, or its lengths differ")
	}
	sources := make([]rawImage, len(all.Sources)) // each with the input that is left
	for i := range all.Sources {
		source := &all.Sources[i]
		if !source.Layout.IsValid() {
			return nil, fmt.Errorf("feed: source %d of the series has the layout %v", i, source.Layout)
		}
		sources[i].layout = &source.Layout
		if sources[i].recipe, err = s.parsed(source.Ops); err != nil {
			return nil, err
		}
		if sources[i].input, err = s.bytesOf(source.Input); err != nil {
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
		if number < 0 || number >= len(sources) || len(sources[number].input) < sources[number].layout.Len() {
			return nil, fmt.Errorf("feed: image %d of the series has no pixels", i)
		}
		source := &sources[number]
		size := source.layout.Len()
		images[i] = rawImage{source.recipe, source.layout, source.input[:size], output[i*rowSize:][:rowSize]}
		source.input = source.input[size:]
	}
	if all.Fresh {
		populate(output)
	}
	return images[all.Start:], nil
}

// parsed returns the recipe for some operations. Parsing takes as long as dozens of small images.
func (s *imageServer) parsed(ops string) (rawimage.Recipe, error) {
	if recipe, ok := s.recipes[ops]; ok {
		return recipe, nil
	}
	recipe, err := rawimage.Parse([]byte(ops))
	if err != nil {
		return nil, err
	}
	if s.recipes == nil || len(s.recipes) == maxParsedTransforms {
		s.recipes = map[string]rawimage.Recipe{}
	}
	s.recipes[ops] = recipe
	return recipe, nil
}
