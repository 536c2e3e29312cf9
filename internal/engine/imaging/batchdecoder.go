package imaging

import (
	"context"
	"image"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// Config holds the fields of pipeline.Config that a BatchDecoder needs.
type Config struct {
	Images  Images
	Seed    uint64
	Whole   bool               // storage.Options.Whole: the program decodes the images itself
	Pad     map[string]float64 // shards.Options.Pad: the columns to pad, which must not be segmentation masks
	Workers int
	Alloc   batch.Allocator // allocates the decoded batches
	Warn    func(string)
	// HasOneChannel reports whether a column contains grayscale or palette images. It may read from the dataset.
	HasOneChannel func(column string) (bool, error)
}

// BatchDecoder converts batches of image files into batches of pixels. It is safe for concurrent use.
type BatchDecoder struct {
	// Columns describes the batches after Decode.
	Columns []storage.Column
	// Corrections lists the corrections that affect the decoded values. See migrate.go.
	Corrections []correction.Correction

	aligner    *aligner                 // aligns the crops of a row's images; nil without geometric transforms
	checkMasks func(files *batch.Batch) // warns if a segmentation mask is decoded like an ordinary image
	decoders   []columnDecoder          // one for each column to decode, in the order in which they run
}

// A columnDecoder decodes one image column. decode returns a copy of the input batch in which that column holds pixels
// instead of encoded files. frames holds, for each row, the reference image size for choosing the random crop.
type columnDecoder struct {
	column string
	decode func(ctx context.Context, in *batch.Batch, frames []image.Point) (*batch.Batch, error)
}

// NewBatchDecoder returns a BatchDecoder for batches with the given columns. It returns an error if the
// options do not match the columns. It also issues the warnings that depend only on the names and types of the
// columns.
func NewBatchDecoder(cfg Config, columns []storage.Column) (*BatchDecoder, error) {
	decoders, err := cfg.Images.Decoders(cfg.Seed, columns)
	if err != nil {
		return nil, err
	}
	if cfg.Whole && anyDecoder(decoders, augments) {
		return nil, fault.Optionf("pipeline: Images.Augment cannot be combined with Options.Whole, " +
			"which leaves image decoding to the caller; remove one of the two options")
	}
	warnAboutMeanAndStd(columns, decoders, cfg.Warn)
	warnings := &columnWarnings{emit: cfg.Warn}
	b := &BatchDecoder{aligner: newAligner(cfg, columns, decoders, warnings)}
	if b.aligner != nil {
		b.aligner.warnAboutSpatialColumns(columns)
	}
	if len(cfg.Images.withMasksFollowingImage(columns).followers) > 0 {
		b.Corrections = append(b.Corrections, correction.MaskFollowsImage)
	}
	if cfg.Whole { // there is nothing to decode, so the columns stay as they are
		b.checkMasks = warnAboutUndecodedMasks(columns, decoders, cfg.Images.Columns, warnings)
		b.Columns = append(b.Columns, columns...)
		if isCorrected, err := hasCorrectedMaskRows(cfg, columns, decoders); err != nil {
			return nil, err
		} else if isCorrected {
			b.Corrections = append(b.Corrections, correction.MaskLabels)
		}
		return b, nil
	}
	if err := b.addDecoders(cfg, columns, decoders, warnings); err != nil {
		return nil, err
	}
	return b, nil
}

// addDecoders configures b to decode each column that has an entry in decoders, and records the output schema in
// b.Columns. It also sets up the warning for segmentation masks that are decoded as ordinary images.
func (b *BatchDecoder) addDecoders(cfg Config, columns []storage.Column, decoders map[string]images.Decoder, warnings *columnWarnings) error {
	var masks, recognizedMasks, others []images.Decoder
	for _, c := range columns {
		d, ok := decoders[c.Name]
		if !ok {
			b.Columns = append(b.Columns, c)
			continue
		}
		if _, ok := cfg.Pad[c.Name]; ok && d.Mode == images.Labels {
			return fault.Optionf("pipeline: Options.Pad cannot be applied to mask column %q because masks must "+
				"have the same size as their images; remove the column from that option", c.Name)
		}
		group := &others
		if d.Mode == images.Labels {
			group = &masks
		} else if mayBeLabels(c, d) {
			if isMask, err := cfg.HasOneChannel(c.Name); err != nil {
				return err
			} else if isMask {
				d, group = asLabels(d, cfg.Images.Columns[c.Name]), &recognizedMasks
			}
		}
		decoded, err := decodedColumns(d, c)
		if err != nil {
			return err
		}
		b.Columns = append(b.Columns, decoded...)
		*group = append(*group, d)
	}
	if len(recognizedMasks) > 0 {
		b.Corrections = append(b.Corrections, correction.MaskLabels)
	}
	b.checkMasks = newMaskCheck(others, cfg.Images.Columns, warnings)
	// Masks are decoded first, because they need the size from their image's file, which decoding replaces.
	b.decoders = chainDecoders(cfg, slices.Concat(masks, recognizedMasks, others))
	return nil
}

// decodedColumns returns the output columns that d produces from column c: one for the pixels and, if the images are
// not resized, one for their sizes.
func decodedColumns(d images.Decoder, c storage.Column) ([]storage.Column, error) {
	fields, err := decodedFields(d, c.Field)
	if err != nil {
		return nil, err
	}
	kinds := []string{"image", "size"}
	// A boolean mask keeps its kind if it is resized to a fixed shape, and not converted to another type.
	staysBoolean := c.Kind == "bool" && d.Type == 0
	hasFixedShape := len(fields) == 1 // there is no column of sizes
	if staysBoolean && hasFixedShape {
		kinds[0] = c.Kind
	}
	columns := make([]storage.Column, len(fields))
	for i, f := range fields {
		columns[i] = storage.Column{Field: f, Kind: kinds[i]}
	}
	return columns, nil
}

// chainDecoders chains the image decoders so that they can run in sequence on a batch. Intermediate batches are
// allocated on the heap. Only the final batch uses cfg.Alloc, which may provide pinned or shared memory.
func chainDecoders(cfg Config, decoders []images.Decoder) (all []columnDecoder) {
	for i, d := range decoders {
		d.Alloc = batch.Heap
		if i == len(decoders)-1 {
			d.Alloc = cfg.Alloc
		}
		all = append(all, columnDecoder{d.Column, d.FramedBatches(cfg.Workers)})
	}
	return all
}

// HasImageColumns reports whether there are any columns to decode. Decode must not be called otherwise.
func (b *BatchDecoder) HasImageColumns() bool { return len(b.decoders) > 0 }

// Frames returns the reference sizes (frames) for cropping the images in one row. The images share a random crop,
// which is chosen for the largest image and scaled to the others.
//
// Frames also warns about columns that would be misaligned. The result is valid until the batch is released.
func (b *BatchDecoder) Frames(encoded *batch.Batch, row int) Frames {
	if row == 0 {
		b.checkMasks(encoded)
	}
	return b.aligner.measureRow(encoded, row) // a nil aligner returns the zero Frames
}

// Decode returns a new batch in which the encoded images are replaced by their pixels. The caller must release both
// batches. augmentationSeed takes the place of the batch's epoch in seeding random crops and flips. On error, Decode
// also returns the name of the column that failed.
func (b *BatchDecoder) Decode(ctx context.Context, encoded *batch.Batch, augmentationSeed int) (_ *batch.Batch, column string, err error) {
	rowFrames := make([]Frames, len(encoded.Samples))
	for row := range rowFrames {
		if rowFrames[row] = b.Frames(encoded, row); rowFrames[row].Err != nil {
			return nil, "", rowFrames[row].Err
		}
	}
	// The decoders take the epoch for their random choices from the batch, so substitute it for this call.
	originalEpoch := encoded.Epoch
	encoded.Epoch = augmentationSeed
	defer func() { encoded.Epoch = originalEpoch }()
	// Each decoder replaces one column, and its output is the input of the next.
	current := encoded
	columnFrames := make([]image.Point, len(rowFrames)) // each row's frame for the column being decoded
	for _, d := range b.decoders {
		for row := range rowFrames {
			// A row may have several images in one column. Passing nil selects the first.
			columnFrames[row] = rowFrames[row].Of(d.column, nil)
		}
		out, err := d.decode(ctx, current, columnFrames)
		if current != encoded { // an intermediate batch
			current.Release()
		}
		if err != nil {
			return nil, d.column, err
		}
		current = out
	}
	// Give the result the input's own epoch, and its information about the rows.
	current.Epoch = originalEpoch
	current.Sources = encoded.Sources
	current.Origins = encoded.Origins
	current.Nulls = encoded.Nulls
	return current, "", nil
}
