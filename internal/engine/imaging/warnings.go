package imaging

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/once"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// labelsAdvice is the advice that ends a warning about a column of segmentation masks.
const labelsAdvice = `set mode="labels" for the column in Config.Images`

// columnWarnings issues at most one warning for each column. It is safe for concurrent use.
type columnWarnings struct {
	emit    func(string) // receives the warnings
	columns once.Keys    // the columns already warned about
}

func (w *columnWarnings) warn(column, message string) {
	w.columns.Do(column, func() { w.emit(message) })
}

func (w *columnWarnings) warned(column string) bool { return w.columns.Done(column) }

// warnAboutMeanAndStd warns if Mean or Std seems to be meant for pixel values from 0 to 255, as in some libraries.
// Here, pixels are scaled to the range 0 to 1 before they are normalized.
func warnAboutMeanAndStd(columns []storage.Column, decoders map[string]images.Decoder, warn func(string)) {
	for _, c := range columns {
		mean, std := decoders[c.Name].Mean, decoders[c.Name].Std
		// Fill in the defaults, which leave the values unchanged.
		if len(mean) == 0 {
			mean = []float64{0}
		}
		if len(std) == 0 {
			std = []float64{1}
		}
		if slices.Max(mean) > 1 || slices.Max(std) > 2 { // a std of up to 2 may be meant to shrink the range
			warn(fmt.Sprintf("Images.Mean %v and Images.Std %v look too large for pixel values that are scaled to the "+
				"range 0 to 1; divide both by 255 (or by 65535 for 16-bit images)", mean, std))
		}
	}
}
