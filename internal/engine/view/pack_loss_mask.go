package view

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file applies Packing.LossMask to packed labels, and recognizes other columns that may be loss masks.

// checkLossMask returns an error if the named column is missing from columns or cannot be used as a loss mask.
func (t *sourceTable) checkLossMask(name string, columns []storage.Column) error {
	i := columnIndex(columns, name)
	if i < 0 {
		return fault.Optionf("pipeline: Packing.LossMask column %q was not found in dataset %s; available columns: %q",
			name, t.name, columnNames(columns))
	}
	c := asUint8Lists(columns[i])
	isFlatList := isList(c) && len(c.Shape) == 1
	hasOtherRole := slices.Contains([]string{t.tokenColumn, inputIDs, labels, positionIDs}, name)
	if !isFlatList || hasOtherRole {
		return fault.Optionf("pipeline: invalid Packing.LossMask column %s in dataset %s: "+
			"the mask must be a separate column that holds a list with a 0 or 1 for each token",
			describeColumn(c), t.name)
	}
	return nil
}

// mayHaveOtherMask reports whether the user has yet to name the loss mask, if the table has one. attention_mask only
// marks padding, so naming it settles nothing.
func (t *sourceTable) mayHaveOtherMask() bool { return t.lossMask == "" || t.lossMask == attentionMask }

// nonLossMaskName matches the names of masks that mark something other than the tokens to train on.
var nonLossMaskName = lazy.Regexp(`attention|special|masked|prompt|instruction|pad|image|vision|video|audio`)

// looksLikeLossMask guesses from a column's name whether it is a loss mask.
func looksLikeLossMask(column string) bool {
	name := strings.ToLower(column)
	return strings.Contains(name, "mask") && !nonLossMaskName().MatchString(name)
}

// isOmittedLossMask reports whether the named column is t's loss mask and must be left out of the batches. A mask is
// left out if any source lacks it, or if it is attention_mask, which a model must not receive with packed sequences.
func (p *packer) isOmittedLossMask(t *sourceTable, name string) bool {
	if name != t.lossMask {
		return false
	}
	lacksColumn := func(other *sourceTable) bool {
		return !hasColumn(other.effectiveColumns(), name) || slices.Contains(other.inspectedColumns(), name)
	}
	return name == attentionMask || slices.ContainsFunc(p.tables, lacksColumn)
}

// maskLabels excludes tokens from the loss by setting their labels to ignoredLabel wherever Packing.LossMask is 0.
// targets holds the labels of a packed batch, segments describes its layout, and g has read its documents.
func (p *packer) maskLabels(targets []int64, g *rowGatherer, segments []segment) error {
	masks := make([]*listColumn, len(g.tables)) // nil for a table without a loss mask
	for i, t := range g.tables {
		if t.lossMask != "" && g.batches[i] != nil {
			mask := g.tableColumn(i, columnIndex(t.effectiveColumns(), t.lossMask))
			masks[i] = &mask
		}
	}
	for _, s := range segments {
		segmentTargets := targets[:s.length]
		targets = targets[s.length:]
		if s.isPadding() || masks[s.table] == nil {
			continue
		}
		mask := masks[s.table]
		values, err := g.segmentValues(mask, s)
		if err != nil {
			return err
		}
		for k, target := range segmentTargets {
			if target != ignoredLabel && isZero(values[k*mask.itemBytes:][:mask.itemBytes]) {
				segmentTargets[k] = ignoredLabel
			}
		}
	}
	return nil
}

func isZero(value []byte) bool {
	for _, x := range value {
		if x != 0 {
			return false
		}
	}
	return true
}
