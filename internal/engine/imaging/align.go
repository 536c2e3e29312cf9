package imaging

import (
	"fmt"
	"maps"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// aligner keeps the images of a row aligned under random cropping. It is safe for concurrent use.
//
// When images of different sizes share a crop, the crop is chosen for the largest image, and then scaled to the
// others. The size of that largest image is called the frame.
//
// A row may also have segmentation masks (columns in mode "labels") and coordinates. They refer to its primary image.
// The aligner warns if they are not cropped and flipped like that image.
type aligner struct {
	columns    []storage.Column // the columns that are checked in each row
	boxHolders []*boxHolder     // the columns that are named like boxes, or whose values may have such fields
	decoders   map[string]images.Decoder
	primary    string            // the column of the primary image, or "" if there is none
	whole      bool              // whether each column contains serialized values, which may be nested (Options.Whole)
	cropKeys   map[string]string // by column; columns with equal keys share a random crop
	warnings   *columnWarnings
	inspected  atomic.Int64 // counts rows, to limit how many are searched for masks and coordinates
}

// newAligner returns an aligner, which keeps the crops of a row's images consistent. It returns nil if no decoder
// applies a geometric transform, such as cropping, resizing or flipping.
func newAligner(cfg Config, columns []storage.Column, decoders map[string]images.Decoder, warnings *columnWarnings) *aligner {
	if !anyDecoder(decoders, movesPixels) {
		return nil
	}
	a := &aligner{
		decoders: decoders,
		primary:  cfg.Images.primaryColumn(columns),
		whole:    cfg.Whole,
		warnings: warnings,
	}
	a.cropKeys = a.sharedCropKeys(cfg.Images.withMasksFollowingImage(columns), columns)
	for _, c := range columns {
		needsRowCheck := c.Kind != "number" || len(c.Shape) > 1 // anything but a number or a flat list of numbers
		if needsRowCheck {
			a.columns = append(a.columns, c)
		}
		if c.Kind == "image" || decoders[c.Name].Mode == images.Labels {
			continue
		}
		if isNamedLikeBoxes := mayNameCoordinates(c.Name); isNamedLikeBoxes || c.Kind != "number" {
			holder := &boxHolder{Column: c}
			holder.expectsBoxes.Store(isNamedLikeBoxes)
			a.boxHolders = append(a.boxHolders, holder)
		}
	}
	return a
}

// sharedCropKeys determines which image columns must use the same random crop. It maps each column name to a key
// derived from the crop's scale and ratio, so that columns with equal keys share a crop. Columns whose crop applies to
// only one image are omitted.
func (a *aligner) sharedCropKeys(opts Images, columns []storage.Column) map[string]string {
	keys := map[string]string{}
	imagesPerKey := map[string]int{}
	for _, c := range columns {
		d, decoded := a.decoders[c.Name]
		options, _ := opts.forColumn(c.Name)
		if d.Mode == images.Labels { // a mask uses the crop of the primary image
			options, _ = opts.forColumn(a.primary)
		}
		if !decoded || options.Crop != "random" {
			continue
		}
		key := fmt.Sprint(options.Scale, options.Ratio)
		keys[c.Name] = key
		if c.Kind == "value" { // a nested value may contain several images, so even one such column shares its crop
			imagesPerKey[key] += 2
		} else {
			imagesPerKey[key]++
		}
	}
	maps.DeleteFunc(keys, func(_, key string) bool { return imagesPerKey[key] == 1 })
	return keys
}

// measureRow collects the images in one row of the encoded batch, and reads the sizes needed to crop them
// consistently. It warns if cropping or flipping would misalign the row's columns, and sets Frames.Err for boxes. A nil
// receiver returns the zero value.
func (a *aligner) measureRow(encoded *batch.Batch, row int) Frames {
	if a == nil {
		return Frames{}
	}
	f := Frames{aligner: a, rowImages: a.rowImages(encoded, row)}
	// Searching the values for masks and coordinates is slow. After this many rows, only the first row of each
	// batch is searched, except in the columns that are expected to have boxes.
	const inspectedRows = 1000
	searchesValues := row == 0 || a.inspected.Add(1) <= inspectedRows
	comparesImages := len(f.rowImages) > 1
	sharesCrops := len(a.cropKeys) > 0
	boxes := a.searchBoxes(encoded, row, searchesValues)
	hasBoxes := len(boxes.names) > 0
	if needsSizes := searchesValues || comparesImages || sharesCrops || hasBoxes; !needsSizes {
		return f
	}
	for i, each := range f.rowImages {
		f.rowImages[i].size = uprightSize(each.file)
	}
	if hasBoxes {
		if f.Err = a.checkBoxes(f, encoded.Samples[row], boxes); f.Err != nil {
			return f
		}
	}
	a.warnIfImagesMisaligned(f, encoded.Samples[row])
	if searchesValues {
		a.warnAboutSpatialValues(encoded, row, f.primaryImage().size)
	}
	return f
}

// rowImages returns the images in one row of the encoded batch, leaving their sizes unset. It omits segmentation
// masks, which always use the size and crop of the image that they annotate.
func (a *aligner) rowImages(encoded *batch.Batch, row int) (all []rowImage) {
	for _, c := range a.columns {
		mayHaveUndeclaredImages := c.Kind == "binary"
		isCandidate := mayHaveImages(c) || mayHaveUndeclaredImages
		if !isCandidate || a.decoders[c.Name].Mode == images.Labels {
			continue
		}
		data := encoded.Column(c.Name).Row(row).Data
		isDeclaredImage := c.Kind == "image" && len(data) > 0
		switch {
		case a.whole:
			all = appendImages(all, c.Name, data, 0)
		case isDeclaredImage || hasImageHeader(data):
			all = append(all, rowImage{column: c.Name, file: data})
		}
	}
	return all
}

func hasImageHeader(file []byte) bool { return uprightSize(file).X > 0 }

// appendImages appends to dst every image found in data, a column's serialized and possibly nested value. depth is
// the recursion depth, starting at 0.
func appendImages(dst []rowImage, column string, data []byte, depth int) []rowImage {
	for len(data) > 0 && depth < value.MaxDepth {
		// Split off the first value. tag is its type. A malformed value has no tag and no rest.
		tag, body, rest, _ := value.Next(data)
		switch tag {
		case value.Image, value.Photo:
			dst = append(dst, rowImage{column: column, file: body})
		case value.Bytes: // undeclared bytes count only if they are the whole column, and have an image header
			if depth == 0 && hasImageHeader(body) {
				dst = append(dst, rowImage{column: column, file: body})
			}
		case value.List, value.Fixed, value.Struct, value.Pair:
			dst = appendImages(dst, column, body, depth+1)
		}
		data = rest
	}
	return dst
}
