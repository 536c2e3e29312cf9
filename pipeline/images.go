package pipeline

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
)

// Images says how to decode image files. They become RGB pixels of type uint8, turned upright as
// their EXIF data says. Random choices depend only on the seed, the epoch and the sample.
type Images struct {
	// Height and Width are the size of all images. If they are 0, each keeps its size: the column
	// is ragged, and a column such as "image:size" has each height and width.
	Height, Width int
	// Crop chooses the part that is resized: "center" (the default), or "random" as torchvision's
	// RandomResizedCrop. With "none", an image of another size is an error.
	Crop string
	// Flip flips half of the images horizontally.
	Flip bool
	// Planar gives images the shape 3×Height×Width instead of Height×Width×3.
	Planar bool
	// Encoded leaves the files in the batches, for a program that decodes them itself.
	Encoded bool
}

func (im Images) changesPixels() bool { return im.Height > 0 || im.Flip }

// Decoder returns the decoder that a pipeline with this seed uses.
func (im Images) Decoder(seed uint64) (images.Decoder, error) {
	d := images.Decoder{Height: im.Height, Width: im.Width, Planar: im.Planar, Upright: true}
	random := func(epoch, sample int) *rand.Rand { return sampler.Rand(seed, epoch, sample) }
	if im.Flip {
		d.Flip = random
	}
	switch {
	case im.Height < 0 || im.Width < 0 || (im.Height == 0) != (im.Width == 0):
		return d, fmt.Errorf("pipeline: Images.Height is %d and Images.Width is %d: set both, or neither", im.Height, im.Width)
	case !slices.Contains([]string{"", "center", "random", "none"}, im.Crop):
		return d, fmt.Errorf("pipeline: Images.Crop is %q: use center or random, or none", im.Crop)
	case im.Crop == "random" && im.Height == 0:
		return d, fmt.Errorf("pipeline: Images.Crop is %q, and Images.Height isn't set: set a size, which all crops get", im.Crop)
	case im.Crop == "random":
		d.Crop = images.Random(random)
	case im.Crop != "none" && im.Height > 0:
		d.Crop = images.Center(0)
	}
	return d, nil
}

// addImages adds a stage for each column of image files, and describes the resulting columns.
// last is the table's allocator.
func (p *Pipeline) addImages(last *allocator) error {
	if p.cfg.Images.changesPixels() && !slices.ContainsFunc(p.table.Columns(), func(c shards.Column) bool { return c.Kind == "image" }) {
		return errors.New("pipeline: no column has images: leave out Images.Height and Images.Flip, or choose other columns")
	}
	d, err := p.cfg.Images.Decoder(p.cfg.Seed)
	if err != nil {
		return err
	}
	warn := onceEach(p.cfg.Warn)
	p.warnOfArrays(warn)
	check := p.maskChecks(warn)
	for _, c := range p.table.Columns() {
		if c.Kind != "image" || p.cfg.Images.Encoded {
			p.columns = append(p.columns, c)
			continue
		}
		// Only the last stage writes to the program's memory, which may be pinned or shared.
		last.Allocator = batch.Heap
		last = &allocator{p.cfg.Alloc}
		d.Column, d.Alloc = c.Name, last
		d.Warn = func(loss string) {
			warn(fmt.Sprintf("column %q: %s: to keep the values, use a transform, whose images keep their mode (a folder of classes needs a metadata.csv for that)", c.Name, loss))
		}
		layout, err := batch.NewLayout([]batch.Field{c.Field}, 0)
		if err == nil {
			layout, err = d.Layout(layout)
		}
		if err != nil {
			return err
		}
		for i, f := range layout.Fields() {
			p.columns = append(p.columns, shards.Column{Field: f, Kind: []string{"image", "size"}[i]})
		}
		p.stages = append(p.stages, p.decoding(d, check))
		check = nil // only the first stage sees all files
	}
	return nil
}

// decoding returns the stage of a decoder. Its errors name the file and the column.
func (p *Pipeline) decoding(d images.Decoder, check func(files *batch.Batch)) stage {
	decode := d.Batches(p.cfg.Workers)
	return stage{func(ctx context.Context, files *batch.Batch) (*batch.Batch, error) {
		if check != nil {
			check(files)
		}
		b, err := decode(ctx, files)
		if bad, ok := errors.AsType[*batch.SampleError](err); ok {
			bad.Err = fmt.Errorf("%s: column %q: %w", p.table.File(p.row(bad.Sample)), d.Column, bad.Err)
		}
		return b, err
	}, &p.times.images}
}
