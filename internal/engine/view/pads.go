package view

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file chooses the padding value of each column, and validates the options for padding. Options.Pad has the
// values, and Options.PadMultiple rounds the padded length of a batch up to a multiple.

// initPadValues sets each column's padding value from Options.Pad, falling back to defaults. It returns an error if a
// value is given for a column that canPad rejects, or does not fit the column's type.
func (s *schema) initPadValues(defaults map[string]float64, canPad func(storage.Column) bool) error {
	requested, err := s.requestedPadValues()
	if err != nil {
		return err
	}
	pad := map[string]float64{}
	maps.Copy(pad, defaults)
	maps.Copy(pad, requested)
	s.padValues = make([][]byte, len(s.Columns))
	for _, name := range slices.Sorted(maps.Keys(pad)) {
		if s.defersPadding(name) {
			continue
		}
		i := columnIndex(s.Columns, name)
		if i < 0 || !canPad(s.Columns[i]) {
			return fault.Optionf("pipeline: invalid Options.Pad: "+
				"column %q does not exist in the batches or is not a list column", name)
		}
		s.padValues[i] = value.EncodeNumber(s.Columns[i].Type, pad[name])
		if s.padValues[i] == nil {
			return invalidPadError(s.Columns[i], pad[name])
		}
	}
	return nil
}

// defersPadding reports whether the named column should be padded after the user's transform rather than on reading.
// This applies to a column that the transform has yet to create or tokenize, provided that Options.LoosePad allows it.
func (s *schema) defersPadding(name string) bool {
	i := columnIndex(s.Columns, name)
	isMissingOrText := i < 0 || s.Columns[i].Kind == "string"
	return isMissingOrText && slices.ContainsFunc(s.tables, func(t *sourceTable) bool { return t.opts.LoosePad })
}

func invalidPadError(c storage.Column, pad float64) error {
	return fault.Optionf("pipeline: invalid Options.Pad for column %q: value %v cannot be represented as %v", c.Name, pad, c.Type)
}

// requestedPadValues returns the padding values from all sources' options, keyed by column name. It returns an error if
// two sources specify different values for a column.
func (s *schema) requestedPadValues() (map[string]float64, error) {
	merged := map[string]float64{}
	for _, t := range s.tables {
		for name, pad := range t.opts.Pad {
			if s.set.packing != nil && name == t.tokenColumn {
				name = inputIDs // packing renames the token column
			}
			// Compare the bits, so that NaN equals NaN.
			if earlier, ok := merged[name]; ok && math.Float64bits(earlier) != math.Float64bits(pad) {
				return nil, fmt.Errorf("pipeline: source %d (%s) pads column %q with %v, but an earlier source uses %v; "+
					"use the same padding value for all sources", t.index, t.name, name, pad, earlier)
			}
			merged[name] = pad
		}
	}
	return merged, nil
}

// padMultiple returns the multiple to which padded lengths are rounded up. It is the same for all sources.
func (s *schema) padMultiple() int { return s.tables[0].opts.PadMultiple }

// fixedLists returns the Traits.FixedLists of all tables. It omits the column that rows are bucketed by, which
// contains sequences whatever its first rows show.
func (s *schema) fixedLists() map[string]int {
	fixed := map[string]int{}
	for _, t := range s.tables {
		maps.Copy(fixed, t.fileTraits().FixedLists)
	}
	delete(fixed, s.BucketColumn)
	return fixed
}

// checkPadMultiple returns an error if Options.PadMultiple differs between sources, has no effect, or cannot be
// satisfied.
func (s *schema) checkPadMultiple() error {
	multiple := s.padMultiple()
	// Buckets and packed rows are always padded. With Options.Whole (r.encodesValues), the caller may pad the rows
	// itself.
	hasPadding := s.set.isBucketed || s.set.packing != nil || s.encodesValues
	for _, t := range s.tables {
		if t.opts.PadMultiple != multiple {
			return fault.Optionf("pipeline: Options.PadMultiple is %d for source %d (%s), but %d for source 0; "+
				"use the same value for all sources", t.opts.PadMultiple, t.index, t.name, multiple)
		}
		hasPadding = hasPadding || len(t.opts.Pad) > 0
	}
	if multiple > 0 && !hasPadding {
		return fault.Optionf("pipeline: Options.PadMultiple has no effect because no column is padded; " +
			"set a padding value in Options.Pad")
	}
	// Packed rows have a fixed length, so rounding it up to the multiple must not change it.
	if p := s.set.packing; p != nil && padding.Length(p.Length, multiple) != p.Length {
		return fault.Optionf("pipeline: Options.PadMultiple %d does not divide the packed length %d; "+
			"omit the option, or change the packed length", multiple, p.Length)
	}
	return padding.Check(multiple) // fails if it is negative or too large
}

// checkTokensCanBePadded returns an error if Options.PadMultiple is set but the token column has a fixed shape. Such a
// column is never padded, so it could end up shorter than its attention mask.
func (s *schema) checkTokensCanBePadded(tokenColumn string) error {
	i := columnIndex(s.Columns, tokenColumn)
	hasFixedShape := i >= 0 && !s.Columns[i].Ragged()
	if s.padMultiple() > 0 && hasFixedShape && !s.isUnpaddedInput(tokenColumn) {
		return fault.Optionf("pipeline: Options.PadMultiple cannot pad token column %q, which has a fixed shape; "+
			"set a padding value in Options.Pad for every column that has one value per token", tokenColumn)
	}
	return nil
}
