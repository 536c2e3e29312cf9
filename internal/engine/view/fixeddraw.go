package view

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// This file finds the rows that a fixed draw leaves out. A fixed draw is one epoch of a weighted or mixed set, which an
// operation such as Pack uses for all epochs: see Set.Freeze. A program asks for that by applying Select to the draw.

// OmittedRow names a row that no epoch of s contains, although its weight is above 0, as in "row 7 of web.parquet".
// It returns "" if there is none. It ignores the draws that Select was applied to.
func (s *Set) OmittedRow() (string, error) {
	draws := s.implicitDraws()
	if len(draws) == 0 {
		return "", nil
	}
	ids := newRowIdentifier(s)
	for _, draw := range draws {
		source := draw.child
		drawn := make(skipping.Bits, source.numSamples/8+1)
		for sample := range draw.numSamples {
			drawn.Add(draw.childIndex(sample))
		}
		var delivered *rowSet // computed only if needed
		for sample := source.nextEligible(0); sample != skipping.None; sample = source.nextEligible(sample + 1) {
			if drawn.Has(sample) {
				continue
			}
			// The row may still be delivered, if it occurs again in the draw's source or elsewhere in s.
			if delivered == nil {
				delivered = new(rowSet)
				if err := s.addDeliveredRows(delivered, ids, draw); err != nil {
					return "", err
				}
			}
			id, _, err := ids.identify(source, sample)
			if err != nil {
				return "", err
			}
			if !delivered.has(id) {
				return source.describeSample(sample), nil
			}
		}
	}
	return "", nil
}

// implicitDraws returns the fixed draws that s reads from, except those that Select was applied to.
func (s *Set) implicitDraws() (draws []*Set) {
	if s.isExplicitSelection {
		return nil
	}
	if s.isFrozen {
		draws = append(draws, s)
	}
	if s.child != nil {
		return append(draws, s.child.implicitDraws()...)
	}
	for _, child := range s.sampledChildren() {
		draws = append(draws, child.implicitDraws()...)
	}
	return draws
}

// sampledChildren returns the children of a join, without the sources of a mixture whose weight is 0.
func (s *Set) sampledChildren() (children []*Set) {
	for i, child := range s.children {
		if s.weights == nil || s.weights[i] > 0 {
			children = append(children, child)
		}
	}
	return children
}

// addDeliveredRows adds the rows that some epoch of s contains to rows. It skips the sources that are unrelated to draw.
func (s *Set) addDeliveredRows(rows *rowSet, ids *rowIdentifier, draw *Set) error {
	if !ids.mayShareRows(s, draw) {
		return nil
	}
	inputs := s.sampledChildren()
	if !isJoin(s) {
		for sample := s.nextEligible(0); sample != skipping.None; sample = s.nextEligible(sample + 1) {
			id, node, err := ids.identify(s, sample)
			if err != nil {
				return err
			}
			rows.add(id)
			if isGrouping(node) && !slices.Contains(inputs, node.child) {
				inputs = append(inputs, node.child)
			}
		}
	}
	for _, input := range inputs {
		if err := input.addDeliveredRows(rows, ids, draw); err != nil {
			return err
		}
	}
	return nil
}

// IsRedrawn reports whether the outermost operation of s draws new samples in each epoch.
func (s *Set) IsRedrawn() bool { return s.isWeightedOrMixed() }

// wholeDrawSuffix marks the property of a selection that keeps all samples of a draw, in their order. Such a selection
// changes no row of a fixed draw. Checkpoints omit the property, so that a run can add the selection and resume.
const wholeDrawSuffix = " of a whole draw"

// selectsWholeDraw reports whether s contains a draw, and rows lists all samples of s in order.
func (s *Set) selectsWholeDraw(rows []int) bool {
	for i, row := range rows {
		if row != i {
			return false
		}
	}
	return len(rows) == s.Len() && len(s.findNodes((*Set).isWeightedOrMixed)) > 0
}

// savedProperties returns the properties that checkpoints store.
func (s *Set) savedProperties() []string {
	return slices.DeleteFunc(slices.Clone(s.properties), func(p string) bool { return strings.HasSuffix(p, wholeDrawSuffix) })
}
