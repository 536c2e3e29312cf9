package runstate

import (
	"errors"
	"fmt"
	"slices"
)

// match returns the ID of each of today's sources. New ones get the next free IDs.
func (m *change) match() (ids []int, err error) {
	if !m.saved.Mixes() {
		return m.matchAlone()
	}
	before := m.saved.last().Parts
	byName := m.now.Sources[0].Name != "" && m.saved.Sources[before[0].ID].Name != ""
	if !byName && len(m.now.Sources) < len(before) {
		return nil, fmt.Errorf("that had %d sources, and this one has %d: without names, sources can only be added at the end, so keep the others, with the weight 0", len(before), len(m.now.Sources))
	}
	free := len(m.saved.Sources)
	for i, source := range m.now.Sources {
		id := -1
		if byName {
			id = slices.IndexFunc(m.saved.Sources, func(s Source) bool { return s.Name == source.Name })
		} else if i < len(before) {
			id = before[i].ID
		}
		if id < 0 {
			id = free
			free++
		}
		ids = append(ids, id)
	}
	if !byName && free > len(m.saved.Sources) && m.saved.Sources[before[0].ID].Name != "" {
		return nil, errors.New("its sources had names: give these their names again")
	}
	return ids, nil
}

// matchAlone is match for a run that had no mixture. Its data is the first source of the same size.
func (m *change) matchAlone() (ids []int, err error) {
	then := m.saved.Sources[0]
	var alike []int
	for i, source := range m.now.Sources {
		if slices.Equal(source.Facts, then.Facts) {
			alike = append(alike, i)
		}
	}
	old := 0 // it may have grown
	if i := slices.IndexFunc(alike, func(i int) bool { return slices.Equal(m.now.Sources[i].Paths, then.Paths) }); i >= 0 {
		old = alike[i]
	} else if len(alike) > 0 {
		old = alike[0]
	}
	if old > 0 && m.now.Sources[0].Name == "" {
		return nil, fmt.Errorf("that had the data of source %d: without names, sources can only be added at the end, so put it first", old)
	}
	if len(alike) > 1 && !slices.Equal(m.now.Sources[old].Paths, then.Paths) {
		m.warn("%d sources have the size of the data that the run had, and %s is taken for it: if it is another one, put that first, or its rows will come again early", len(alike), m.now.Sources[old].label(old))
	}
	for id := 1; id < len(m.now.Sources); id++ {
		ids = append(ids, id)
	}
	return slices.Insert(ids, old, 0), nil
}
