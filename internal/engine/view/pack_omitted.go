package view

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file reports the columns that packing omits. Without its labels, loss mask or images, a document would teach
// something else, so omitting those is an error. Other arrays cause a warning, which appears once for all sources.

var (
	// processedMediaName matches the columns in which Hugging Face processors return images, videos and audio.
	processedMediaName = lazy.Regexp(`^pixel_values|^input_features$`)
	// answerMaskName matches the masks that are meant for the loss, even if they do not have one value per token.
	answerMaskName = lazy.Regexp(`(?i)(completion|assistant|answer|response|label|loss)s?_?masks?$`)
)

// neededColumns returns the usual names of the columns without which a document would teach something else.
func neededColumns(p Packing) []string {
	names := append([]string{labels, "pixel_values", "input_features"}, keep.TokenTypes...)
	if p.LossMask == "" {
		names = append(names, "completion_mask", "assistant_masks", "loss_mask")
	}
	return names
}

// removalAdvice tells the user how to keep a column from reaching the packer.
func (t *sourceTable) removalAdvice() string {
	if t.isTransformed() {
		return "remove the column from the result of the transform"
	}
	return "exclude the column with Options.Columns"
}

// reportOmittedColumns calls reportOmittedColumn for each of the columns that is not in used, unless it holds text or
// a scalar that no model of tokens needs.
func (t *sourceTable) reportOmittedColumns(columns []storage.Column, used []string) error {
	for _, c := range columns {
		if _, isMatrix := t.opts.Matrices[c.Name]; isMatrix || slices.Contains(used, c.Name) || t.keepsColumn(c.Name) {
			continue
		}
		// A stream reports its lists as it meets values in them.
		isArray := isList(c) && t.stream == nil && !t.hasOnlyEmptyMedia(c)
		isIrregularArray := c.Kind == "json" && (t.isOptional(c.Name) || slices.Contains(t.irregularArrays, c.Name))
		isIrregularMask := c.Kind == "json" && answerMaskName().MatchString(c.Name)
		isLabels := c.Name == labels && !(t.stream != nil && isList(c) && t.isOptional(labels))
		var err error
		switch {
		case c.Kind == "image":
			err = t.reportOmittedImages(c.Name)
		case isArray || isIrregularArray || isIrregularMask || isLabels:
			err = t.reportOmittedColumn(c.Name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// hasOnlyEmptyMedia reports whether c is named like a column of images, but starts with empty lists only, as in the
// text-only part of a dataset. Such lists get a placeholder for their type, which depends on the format.
func (t *sourceTable) hasOnlyEmptyMedia(c storage.Column) bool {
	mayBePlaceholder := (c.Type == batch.Int64 || c.Type == batch.Float64) && len(c.Shape) == 1
	isMedia := processedMediaName().MatchString(c.Name) || isImageName(c.Name)
	return isMedia && mayBePlaceholder && t.startsWithEmptyLists(c.Name)
}

func isImageName(column string) bool { return column == "image" || column == "images" }

// reportOmittedColumn returns an error or warns, because the named column is omitted from packed batches.
func (t *sourceTable) reportOmittedColumn(column string) error {
	isIrregular := slices.Contains(t.irregularArrays, column)
	switch {
	case column == inputIDs || slices.Contains(t.inspectedColumns(), column): // packing replaces or applies these
		return nil
	case column == labels && isIrregular:
		return fault.Optionf("pipeline: %s: cannot pack column %q because its arrays have inconsistent shapes; "+shapeAdvice,
			t.name, column)
	case column == labels:
		return fault.Optionf("pipeline: %s: cannot pack column %q because it does not have one integer per token, and the "+
			"tokens would replace it; to train on these labels, use bucket instead of pack, and write -100 for a token without "+
			"a label; to train on the tokens, %s", t.name, column, t.removalAdvice())
	case answerMaskName().MatchString(column) && t.mayHaveOtherMask():
		return fault.Optionf("pipeline: %s: column %q looks like a loss mask, but does not have one value per token; "+
			"correct it and set Packing.LossMask to %[2]q, or %s to train on all tokens", t.name, column, t.removalAdvice())
	case processedMediaName().MatchString(column):
		return fault.Optionf("pipeline: %s: packing would omit column %q, so the model would train without its contents; "+
			"add the column to Packing.Keep, or %s to train on the text alone", t.name, column, t.removalAdvice())
	case isImageName(column):
		return t.reportOmittedImages(column)
	case column == attentionMask:
		return nil
	case column == positionIDs:
		t.warnPositionsReplaced()
	case isIrregular:
		t.warnOmitted(column, "column %q is omitted from packed batches because its arrays have inconsistent shapes; "+shapeAdvice)
	case slices.Contains(keep.TokenTypes, column): // such as token_type_ids
		t.warnOmitted(column, "column %q is omitted from packed batches because it does not have one value per token in the "+
			"first documents; provide either one value per token or an empty list; "+keep.FillAdvice)
	default:
		t.warnOmitted(column, "column %q is omitted from packed batches because it does not have one value per token; "+
			"add it to Packing.Keep if the model requires it, or remove it; "+keep.FillAdvice)
	}
	return nil
}

// reportOmittedImages returns an error because the named column of images is omitted from packed batches, unless a kept
// column holds the processed images.
func (t *sourceTable) reportOmittedImages(column string) error {
	holdsImages := func(kept string) bool { return strings.Contains(kept, "pixel") || strings.Contains(kept, "image") }
	if slices.ContainsFunc(t.keepColumns, holdsImages) {
		return nil
	}
	return fault.Optionf("pipeline: %s: packing would omit the images in column %q; convert them to arrays in a Stream "+
		"transform and add those to Packing.Keep, or %s to train on the text alone", t.name, column, t.removalAdvice())
}

func (t *sourceTable) warnOmitted(column, format string) {
	t.warnOnce("omitted "+column, fmt.Sprintf(format, column))
}

// warnPositionsReplaced warns that the stored position_ids differ from those in the packed batches.
func (t *sourceTable) warnPositionsReplaced() {
	if !t.keepsColumn(positionIDs) {
		t.warnOnce("positions", `packing replaces column "position_ids" with positions that start at 0 in each document; `+
			"add the column to Packing.Keep to preserve its values, or remove it")
	}
}

// warnOnce issues a warning about the table, unless any source has issued one with the same key.
func (t *sourceTable) warnOnce(key, message string) {
	if t.warned == nil { // the documents are being planned, and will be inspected again when a Reader reads them
		return
	}
	t.warned.Do(key, func() { t.opts.Warn(t.name + ": " + message) })
}
