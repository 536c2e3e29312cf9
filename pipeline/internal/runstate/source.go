package runstate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

const asNewSource = "restrict the dataset to its original files, and add the new files to a mixture as a separate source"

// keep checks that the present source i has the rows of the saved source id, and perhaps appended
// ones. It updates that source in the result.
func (c *comparison) keep(i, id int) error {
	then, now, set := c.Sources[id], c.now.Sources[i], c.sources[i].Set
	then.Name = cmp.Or(now.Name, then.Name)
	label, rows := then.label(id), set.Rows()
	if err := c.checkPaths(id, then, now); err != nil {
		return err
	}
	moved := then.Paths != nil && !slices.Equal(then.Paths, now.Paths)
	otherFiles := then.Files.differs(listing(set, then.Files.Count))
	if !slices.Equal(then.Facts, now.Facts) {
		if moved || otherFiles {
			return fmt.Errorf("%s has changed since the state was saved, and its file list no longer starts with the "+
				"original files (saved: [%s], current: [%s]); %s", label, then.text(), now.text(), asNewSource)
		}
		midway := c.at.Position > 0 && c.saved.last().index(id) >= 0
		if err := c.checkGrowth(label, then, now, midway); err != nil {
			return err
		}
		if len(now.Facts) > 1 {
			return fmt.Errorf("%s has grown since the state was saved (saved: [%s], current: [%s]), "+
				"but a mixture source can grow only if it reads files directly, "+
				"without operations such as packing or concatenation; %s", label, then.text(), now.text(), asNewSource)
		}
		rows = then.Facts[0].count
		then.Grown = append(slices.Clip(then.Grown), Growth{len(c.Stages), rows})
		if then.Files == (Listing{}) {
			c.warn("%s has grown since the state was saved, and its first %d rows are assumed to be the original rows; "+
				"if a new file sorts before an original file, some rows will be repeated", label, rows)
		}
	} else if moved && otherFiles {
		return fmt.Errorf("%s refers to different files than when the state was saved (saved: %s, current: %s); "+
			"use a new source name for different data",
			label, strings.Join(then.Paths, ", "), strings.Join(now.Paths, ", "))
	} else if otherFiles {
		c.warn("the files of %s have changed since the state was saved; "+
			"resuming on the assumption that they contain the same rows", label)
	}
	c.notePaths(label, then, now)
	if then.Order != (Order{}) {
		order, err := c.data.orderOf(set, rows, c.saved.latestComponent(id).Lanes)
		if err == nil {
			err = c.checkOrder(label, then.Order, order)
		}
		if err != nil {
			return err
		}
	}
	then.Facts, then.Paths = now.Facts, now.Paths
	then.Files = cmp.Or(now.Files, then.Files)
	c.Sources[id] = then
	return nil
}

// text describes a source in a message.
func (s Source) text() string {
	var texts []string
	for _, fact := range s.Facts[:min(8, len(s.Facts))] {
		texts = append(texts, fact.text)
	}
	return strings.Join(texts, "; ")
}

// checkPaths fails if the paths show that two sources have been mixed up.
func (c *comparison) checkPaths(id int, then, now Source) error {
	if then.Paths == nil || slices.Equal(then.Paths, now.Paths) {
		return nil
	}
	paths := strings.Join(now.Paths, ", ")
	if other := slices.IndexFunc(c.saved.Sources, func(s Source) bool { return slices.Equal(s.Paths, now.Paths) }); other >= 0 {
		return fmt.Errorf("%s now refers to the data that was saved as %s (current source order: %s); "+
			"restore the original order or names of the sources",
			then.label(id), c.saved.Sources[other].label(other), c.now.firstPaths())
	}
	if i := slices.IndexFunc(c.now.Sources, func(s Source) bool { return slices.Equal(s.Paths, then.Paths) }); i >= 0 {
		return fmt.Errorf("the data that was saved as %s is now %s, and path %s has taken its place; "+
			"restore the original order or names of the sources, and add new sources at the end",
			then.label(id), c.now.Sources[i].label(i), paths)
	}
	return nil
}

// firstPaths lists the paths of the first few sources.
func (s State) firstPaths() string {
	var paths []string
	for _, source := range s.Sources {
		paths = append(paths, source.Paths...)
	}
	if len(paths) > 8 {
		paths = append(paths[:8], "…")
	}
	return strings.Join(paths, ", ")
}

// notePaths warns if one of several tables has another path. That is no error, since data may move.
func (c *comparison) notePaths(label string, then, now Source) {
	if len(then.Paths) > 0 && !slices.Equal(then.Paths, now.Paths) && (len(c.now.Sources) > 1 || len(now.Paths) > 1) {
		c.warn("the path of %s has changed from %s to %s since the state was saved; resuming because the size is unchanged",
			label, strings.Join(then.Paths, ", "), strings.Join(now.Paths, ", "))
	}
}

// checkGrowth examines a source whose facts differ. It notes a change if rows were appended and
// nothing else differs, and otherwise it fails. It also fails if a selection or weights refer to
// the rows by index, or if the run is midway through an epoch that reads the source.
func (c *comparison) checkGrowth(label string, then, now Source, midway bool) error {
	differs := fmt.Errorf("%s has changed since the state was saved (saved: [%s], current: [%s]); %w",
		label, then.text(), now.text(), ErrOther)
	if len(then.Facts) != len(now.Facts) {
		return differs
	}
	added, moves, same := 0, c.data.Selected, true
	for i, fact := range now.Facts {
		before := then.Facts[i]
		if fact.kind == table && before.kind == table && fact.source == before.source && fact.count > before.count {
			added += fact.count - before.count
			moves = moves || now.usesRowIndices(fact)
		} else if fact.rule != before.rule {
			same = false
		}
	}
	if added == 0 {
		return differs
	}
	growth := fmt.Sprintf("%s has grown by %d rows", label, added)
	if moves {
		return fmt.Errorf("%s, which would change the rows that its split, selection or weights refer to; %s", growth, asNewSource)
	}
	if !same {
		return differs
	}
	if midway {
		return fault.Optionf("%s, but Config.AllowChanges allows a dataset to grow only between epochs; "+
			"until the current epoch ends, %s", growth, asNewSource)
	}
	c.note("%s (saved: [%s], current: [%s])", growth, then.text(), now.text())
	return nil
}

// usesRowIndices reports whether a selection or weights refer to the rows of a table by their indices.
func (s Source) usesRowIndices(table Fact) bool {
	return slices.ContainsFunc(s.Facts, func(f Fact) bool {
		return (f.kind == selection || f.kind == mixtureWeights) && strings.HasPrefix(table.source, f.source)
	})
}

// checkOrder fails if the order of a source has changed. It accepts an order that differs only
// because of a new global batch, but only between epochs.
func (c *comparison) checkOrder(label string, then, now Order) error {
	switch {
	case then == now:
		return nil
	case then.base != now.base || then.Global == c.data.Global:
		return otherOrder(label, then, now)
	case c.at.Position > 0:
		return fault.OtherBatchf("cannot change the global batch size in the middle of an epoch because the sampling " +
			"order depends on it; keep the original size until the epoch ends")
	}
	return nil
}

func otherOrder(label string, then, now Order) error {
	return fmt.Errorf("the sampling order of %s changed from %s to %s; %w", label, then.text, now.text, ErrOther)
}
