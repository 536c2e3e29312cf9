package runstate

import (
	"errors"
	"fmt"
	"slices"
)

// match returns the ID of each present source. It matches by name if both mixtures have names, and
// otherwise by position in the last stage. New sources get the next free IDs.
func (c *comparison) match() (ids []int, err error) {
	if !c.saved.Mixes() {
		return c.matchAlone()
	}
	before := c.saved.last().Components
	byName := c.now.Sources[0].Name != "" && c.saved.Sources[before[0].ID].Name != ""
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
	if !byName && free > len(c.saved.Sources) && c.saved.Sources[before[0].ID].Name != "" {
		return nil, errors.New("the state was saved with named sources, but the current sources have no names; " +
			"pass the same names to Mix")
	}
	return ids, nil
}

// matchAlone is match for a saved run without a mixture. Its data, which has the ID 0, is taken to
// be the first source with the same facts and paths, or else the first with the same facts, or else
// source 0.
func (c *comparison) matchAlone() (ids []int, err error) {
	then := c.saved.Sources[0]
	var alike []int
	for i, source := range c.now.Sources {
		if slices.Equal(source.Facts, then.Facts) {
			alike = append(alike, i)
		}
	}
	old := 0 // it may have grown
	if i := slices.IndexFunc(alike, func(i int) bool { return slices.Equal(c.now.Sources[i].Paths, then.Paths) }); i >= 0 {
		old = alike[i]
	} else if len(alike) > 0 {
		old = alike[0]
	}
	if old > 0 && c.now.Sources[0].Name == "" {
		return nil, fmt.Errorf("the state was saved with the dataset that is now source %d of the mixture; "+
			"move that source to the front, because unnamed sources can only be added at the end", old)
	}
	if len(alike) > 1 && !slices.Equal(c.now.Sources[old].Paths, then.Paths) {
		c.warn("%d sources have the same size as the dataset in the saved state, so %s is assumed to be that dataset; "+
			"if this is wrong, list the correct source first, or rows that were already read will be repeated",
			len(alike), c.now.Sources[old].label(old))
	}
	for id := 1; id < len(c.now.Sources); id++ {
		ids = append(ids, id)
	}
	return slices.Insert(ids, old, 0), nil
}
