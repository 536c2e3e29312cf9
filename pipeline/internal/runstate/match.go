package runstate

import (
	"errors"
	"fmt"
	"slices"
)

// This file matches the sources of the current mixture with those in a saved state, so that each resumes where
// it stopped. A source's ID is its index in the saved list of all sources that the run has ever had.

// match returns the ID of each current source. It matches by name if both mixtures have names, and otherwise
// by position. New sources get the next free IDs.
func (c *comparison) match() (ids []int, err error) {
	if !c.saved.Mixes() {
		return c.matchAlone()
	}
	before := c.saved.last().Components
	hadNames := c.saved.Sources[before[0].ID].Name != ""
	hasNames := c.now.Sources[0].Name != ""
	byName := hadNames && hasNames
	if !byName && len(c.now.Sources) < len(before) {
		return nil, fmt.Errorf("the state was saved with %d sources, but the current mixture has %d; "+
			"unnamed sources cannot be removed, so keep them and set their weights to 0", len(before), len(c.now.Sources))
	}
	free := len(c.saved.Sources)
	for i, source := range c.now.Sources {
		id := -1
		if byName {
			id = slices.IndexFunc(c.saved.Sources, func(s Source) bool { return s.Name == source.Name })
		} else if i < len(before) {
			id = before[i].ID
		}
		if id < 0 {
			id = free
			free++
		}
		ids = append(ids, id)
	}
	addsSources := free > len(c.saved.Sources)
	lostNames := hadNames && !hasNames
	if addsSources && lostNames {
		return nil, errors.New("the state was saved with named sources, but the current sources have no names; " +
			"use the same source names as in the original mixture")
	}
	return ids, nil
}

// matchAlone is match for a state that was saved with a single dataset rather than a mixture. That dataset has
// ID 0. It is matched with the first source that has the same facts (row counts and settings) and paths.
// Failing that, the same facts are enough. Failing that too, it is assumed to be source 0.
func (c *comparison) matchAlone() (ids []int, err error) {
	saved := c.saved.Sources[0]
	var alike []int // the indexes of the sources with the same facts
	for i, source := range c.now.Sources {
		if slices.Equal(source.Facts, saved.Facts) {
			alike = append(alike, i)
		}
	}
	old := 0 // the index of the saved dataset among the current sources
	hasSamePaths := func(i int) bool { return slices.Equal(c.now.Sources[i].Paths, saved.Paths) }
	if i := slices.IndexFunc(alike, hasSamePaths); i >= 0 {
		old = alike[i]
	} else if len(alike) > 0 {
		old = alike[0]
	}
	if old > 0 && c.now.Sources[0].Name == "" {
		return nil, fmt.Errorf("cannot resume: the original dataset must be the first source, "+
			"but is now source %d of the mixture; move that source to the front, and add new sources at the end", old)
	}
	if len(alike) > 1 && !hasSamePaths(old) {
		c.warn("%d sources have the same size as the dataset in the saved state, so %s is assumed to be that dataset. "+
			"If this is wrong, list the correct source first to avoid repeating rows",
			len(alike), c.now.Sources[old].label(old))
	}
	// The other sources get the IDs 1, 2 and so on, in order.
	for id := 1; id < len(c.now.Sources); id++ {
		ids = append(ids, id)
	}
	return slices.Insert(ids, old, 0), nil
}
