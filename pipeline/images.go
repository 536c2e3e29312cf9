package pipeline

import (
	"context"
	"errors"
	"fmt"
	"image"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/internal/lazy"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
)

// addImages adds the stage that decodes images and masks, and describes the resulting columns.
// last is the table's allocator.
func (p *Pipeline) addImages(last *switchableAllocator) error {
	columns := p.reader.Columns
	decoders, err := p.cfg.Images.Decoders(p.cfg.Seed, columns)
	if err != nil {
		return err
	}
	if p.cfg.Whole && anyAugments(decoders) {
		return fault.Optionf("pipeline: Images.Augment is set, but with Options.Whole the program decodes the images: leave out one")
	}
	warn := p.cfg.Warn
	warnOfScale(columns, decoders, warn)
	warnings := &columnWarnings{to: warn}
	p.aligner = newAligner(p.cfg, columns, decoders, warnings)
	if p.aligner != nil {
		p.aligner.warnOfColumns(columns)
	}
	if p.cfg.Whole { // the program decodes them
		warnOfRows(columns, decoders, p.cfg.Images.Columns, warnings)
		p.columns = append(p.columns, columns...)
		return nil
	}
	var masks, photos []images.Decoder
	for _, c := range columns {
		d, ok := decoders[c.Name]
		if !ok {
			p.columns = append(p.columns, c)
			continue
		}
		if _, ok := p.cfg.Pad[c.Name]; ok && d.Mode == images.Labels {
			return fault.Optionf("pipeline: Options.Pad names column %q, whose masks must have the size of their photos: leave it out", c.Name)
		}
		fields, err := decodedFields(d, c.Field)
		if err != nil {
			return err
		}
		kinds := []string{"image", "size"}
		if c.Kind == "bool" && d.Type == 0 && len(fields) == 1 {
			kinds[0] = c.Kind
		}
		for i, f := range fields {
			p.columns = append(p.columns, shards.Column{Field: f, Kind: kinds[i]})
		}
		if d.Mode == images.Labels {
			masks = append(masks, d)
		} else {
			photos = append(photos, d)
		}
	}
	all := decoding{pipeline: p, check: maskChecks(photos, p.cfg.Images.Columns, warnings)}
	for _, d := range slices.Concat(masks, photos) { // masks need the files of their photos
		// Only the last decoder writes to the program's memory, which may be pinned or shared.
		last.Allocator = batch.Heap
		last = &switchableAllocator{p.cfg.Alloc}
		d.Alloc = last
		d.Warn = func(loss string) {
			advice := "set Images.Type to uint16 or float32 in Config.Images"
			if augments(d) {
				advice += ", and leave out Images.Augment"
			}
			warn(fmt.Sprintf("column %q: %s: to keep the values, %s", d.Column, loss, advice))
		}
		all.columns = append(all.columns, imageColumn{d.Column, d.FramedBatches(p.cfg.Workers)})
	}
	if len(all.columns) > 0 {
		p.stages = append(p.stages, stage{all.decode, &p.times.images})
	}
	return nil
}

// warnOfScale warns of a mean or a standard deviation for values up to 255, as some libraries take them.
func warnOfScale(columns []shards.Column, decoders map[string]images.Decoder, warn func(string)) {
	for _, c := range columns {
		mean, std := decoders[c.Name].Mean, decoders[c.Name].Std
		if len(mean) == 0 {
			mean = []float64{0}
		}
		if len(std) == 0 {
			std = []float64{1}
		}
		if slices.Max(mean) > 1 || slices.Max(std) > 2 { // a std of 2 just halves the values
			warn(fmt.Sprintf("Images.Mean is %v and Images.Std is %v, but they apply to values from 0 to 1: divide both by 255, or by 65535 if they are for 16 bits", mean, std))
		}
	}
}

// ImageEpoch returns the epoch that seeds the crops and flips of a step, for a program that uses
// [Images.Decoders]. After Weighted and Mix it differs in each step, since they repeat samples.
// It is plumbing.
func (p *Pipeline) ImageEpoch(step batch.Step) int {
	if !p.reader.Draws() {
		return step.Epoch
	}
	return int(sampler.Rand(p.cfg.Seed, step.Epoch, p.plan().splitter.stepOf(step.Index)).Int32())
}

// imageFileName matches the names of image files.
var imageFileName = lazy.Regexp(`(?i)\.(jpe?g|png|webp|gif|bmp|tiff?|p[bgp]m)$`)

// FileOf is like [Pipeline.File] for one column. In a media folder, a row may have a file for each.
// It is plumbing.
func (p *Pipeline) FileOf(sample int, column string) string {
	name := p.reader.ValueFile(column, sample)
	if name != "" {
		return name
	}
	name = p.File(sample)
	if column != "image" && imageFileName().MatchString(name) { // it may be the file of another column
		return "the row of " + name
	}
	return name
}

// decoding is the stage that decodes all columns of images, one after the other.
type decoding struct {
	pipeline *Pipeline
	check    func(files *batch.Batch)
	columns  []imageColumn
}

type imageColumn struct {
	name   string
	decode func(context.Context, *batch.Batch, []image.Point) (*batch.Batch, error)
}

// decode returns the batch with the images of some files. Its errors name the file and the column.
func (d decoding) decode(ctx context.Context, files *batch.Batch) (*batch.Batch, error) {
	d.check(files)
	rows := make([]Frames, len(files.Samples))
	for row := range rows {
		rows[row] = d.pipeline.Frames(files, row)
	}
	epoch := files.Epoch
	files.Epoch = d.pipeline.ImageEpoch(files.Step)
	defer func() { files.Epoch = epoch }()
	in := files
	frames := make([]image.Point, len(rows))
	for _, c := range d.columns {
		for row := range rows {
			frames[row] = rows[row].Of(c.name, nil)
		}
		out, err := c.decode(ctx, in, frames)
		if in != files {
			in.Release()
		}
		if bad, ok := errors.AsType[*batch.SampleError](err); ok {
			bad.Err = fmt.Errorf("%s: column %q: %w", d.pipeline.FileOf(bad.Sample, c.name), c.name, bad.Err)
		}
		if err != nil {
			return nil, err
		}
		in = out
	}
	in.Epoch = epoch
	in.Sources = files.Sources
	in.Origins = files.Origins
	in.Nulls = files.Nulls
	return in, nil
}
