package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
)

// addImages adds a stage for each column of images or masks, and describes the resulting columns.
// last is the table's allocator.
func (p *Pipeline) addImages(last *allocator) error {
	columns := p.reader.Columns
	decoders, err := p.cfg.Images.Decoders(p.cfg.Seed, columns)
	if err != nil {
		return err
	}
	warn := p.cfg.Warn
	warnOfArrays(columns, decoders, warn)
	if p.cfg.Whole { // the program decodes them
		warnOfRows(columns, decoders, p.cfg.Images.Columns, warn)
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
			return fmt.Errorf("pipeline: Options.Pad names column %q, whose masks must have the size of their photos: leave it out", c.Name)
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
	check := maskChecks(photos, p.cfg.Images.Columns, warn)
	for _, d := range slices.Concat(masks, photos) { // masks need the files of their photos
		// Only the last stage writes to the program's memory, which may be pinned or shared.
		last.Allocator = batch.Heap
		last = &allocator{p.cfg.Alloc}
		d.Alloc = last
		d.Warn = func(loss string) {
			warn(fmt.Sprintf("column %q: %s: to keep the values, set Images.Type to uint16 or float32 in Config.Images", d.Column, loss))
		}
		p.stages = append(p.stages, p.decoding(d, check))
		check = nil // only the first stage sees all files
	}
	return nil
}

// ImageEpoch returns the epoch that seeds the crops and flips of a step, for a program that uses
// [Images.Decoders]. After Weighted and Mix it differs in each step, since they repeat samples.
func (p *Pipeline) ImageEpoch(step batch.Step) int {
	if !p.reader.Draws() {
		return step.Epoch
	}
	return int(sampler.Rand(p.cfg.Seed, step.Epoch, step.Index).Int32())
}

// decoding returns the stage of a decoder. Its errors name the file and the column.
func (p *Pipeline) decoding(d images.Decoder, check func(files *batch.Batch)) stage {
	decode := d.Batches(p.cfg.Workers)
	return stage{func(ctx context.Context, files *batch.Batch) (*batch.Batch, error) {
		if check != nil {
			check(files)
		}
		epoch := files.Epoch
		files.Epoch = p.ImageEpoch(files.Step)
		b, err := decode(ctx, files)
		if files.Epoch = epoch; err == nil {
			b.Epoch = epoch
		}
		if bad, ok := errors.AsType[*batch.SampleError](err); ok {
			bad.Err = fmt.Errorf("%s: column %q: %w", p.File(bad.Sample), d.Column, bad.Err)
		}
		return b, err
	}, &p.times.images}
}
