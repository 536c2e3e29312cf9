package view

// This file checks that the two sides of a split share no row. They could if the dataset repeats rows.

// sideRows has the rows that were found on each side of a split.
type sideRows [2]rowSet

// add records a row on one side, and reports whether the other side has it too.
func (rows *sideRows) add(side int, id rowID) (isShared bool) {
	rows[side].add(id)
	return rows[1-side].has(id)
}

// checkSplit returns an error if a row is both in subset and in the rest of subset.child. subset must be an ascending
// selection. The result is the same for both sides.
//
// The pieces of one document may be in packed rows on both sides, because they share no token.
func checkSplit(subset *Set) error {
	s := subset.child
	ids := newRowIdentifier(s)
	if !ids.hasOverlap() && len(s.findNodes(func(node *Set) bool { return node.mayRepeat })) == 0 {
		return nil
	}
	var rows sideRows
	var groupings []*Set          // those that contain a sample of s, without duplicates
	sidesOf := map[int]*[2]bool{} // for the space of each grouping, the sides that have its samples
	selected := 0                 // the number of samples of subset so far
	for sample := range s.numSamples {
		side := 0
		if selected < subset.numSamples && subset.childIndex(selected) == sample {
			side = 1
			selected++
		}
		id, node, err := ids.identify(s, sample)
		if err != nil {
			return err
		}
		if rows.add(side, id) {
			return s.sharedRowError(s.describeSample(sample))
		}
		if isGrouping(node) {
			if sidesOf[id.space] == nil {
				sidesOf[id.space] = new([2]bool)
				groupings = append(groupings, node)
			}
			sidesOf[id.space][side] = true
		}
	}
	// Finding the packed row of a document may download it. So assume that it can be on any side that its grouping is on.
	for _, grouping := range groupings {
		sides := sidesOf[ids.spaceOf[grouping]]
		for document := range grouping.child.numSamples {
			id, _, err := ids.identify(grouping.child, document)
			if err != nil {
				return err
			}
			if sides[0] && rows[1].has(id) || sides[1] && rows[0].has(id) {
				return s.sharedRowError(grouping.child.describeSample(document))
			}
			for side, isUsed := range sides {
				if isUsed {
					rows[side].add(id)
				}
			}
		}
	}
	return nil
}

func (s *Set) sharedRowError(row string) error {
	return s.errorf("cannot split a dataset that repeats rows, because the two splits would overlap: %s occurs more than once; "+
		"split first, and then repeat the training rows with weighted, mix, select or concat", row)
}
