package runstate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

const newSourceAdvice = "restrict the dataset to its original files, and add the new files to a mixture as a separate source"

// The functions below check that a source of a resumed run still has the rows that it was saved with. They
// compare its paths, a fingerprint of its files, its sampling order, and its facts (statements such as "60000
// rows").
//
// c.saved is the saved state, c.now describes the current data, and c.Sources and c.Stages belong to the state
// that is being built. c.note records a change that requires Config.AllowChanges, and c.warn a warning.

// continueSource checks that source i of the current mixture has the rows of the saved source id, possibly
// followed by new rows. It then updates that source in the result.
func (c *comparison) continueSource(i, id int) error {
	saved, now := c.Sources[id], c.now.Sources[i] // c.Sources starts as a copy of the saved sources
	set := c.sources[i].Set
	saved.Name = cmp.Or(now.Name, saved.Name)
	label := saved.label(id)
	if err := c.checkPaths(id, saved, now); err != nil {
		return err
	}
	moved := saved.Paths != nil && !slices.Equal(saved.Paths, now.Paths)
	firstFiles := listing(set, saved.Files.Count) // a fingerprint of as many files as the source had when saved
	filesChanged := saved.Files.differs(firstFiles)
	savedRows := set.Rows() // the row count when saved: the current count, unless growth is found below
	updated := saved        // the source's entry in the result
	switch {
	case !slices.Equal(saved.Facts, now.Facts): // the only acceptable cause is appended rows
		if moved || filesChanged {
			return fmt.Errorf("%s has changed since the state was saved, and its original files were moved or are "+
				"no longer listed first (saved: [%s], current: [%s]); %s", label, saved.text(), now.text(), newSourceAdvice)
		}
		var err error
		if savedRows, err = c.acceptGrowth(id, saved, now); err != nil {
			return err
		}
		nextStage := len(c.Stages)
		updated.Grown = append(slices.Clip(saved.Grown), Growth{Stage: nextStage, Rows: savedRows})
	case moved && filesChanged:
		return fmt.Errorf("%s refers to different files than when the state was saved (saved: %s, current: %s); "+
			"use a new source name for different data",
			label, strings.Join(saved.Paths, ", "), strings.Join(now.Paths, ", "))
	case filesChanged:
		c.warn("the files of %s have changed since the state was saved; "+
			"resuming on the assumption that they contain the same rows", label)
	}
	c.warnIfMoved(label, saved, now)
	if saved.Order != (Order{}) { // the saved rows must still be sampled in the same order
		order, err := c.data.describeOrder(set, savedRows, c.saved.latestComponent(id).Lanes)
		if err == nil {
			err = c.checkOrder(label, saved.Order, order)
		}
		if err != nil {
			return err
		}
	}
	updated.Facts, updated.Paths = now.Facts, now.Paths
	updated.Files = cmp.Or(now.Files, saved.Files)
	c.Sources[id] = updated
	return nil
}

// acceptGrowth returns the original row count of a mixture's source whose facts have changed. It fails unless
// rows were appended, and the source may grow now.
func (c *comparison) acceptGrowth(id int, saved, now Source) (savedRows int, err error) {
	label := saved.label(id)
	wasInMixture := c.saved.last().index(id) >= 0
	midEpoch := c.at.Position > 0 && wasInMixture
	if err := c.checkGrowth(label, saved, now, midEpoch); err != nil {
		return 0, err
	}
	if len(now.Facts) > 1 { // a source that reads files directly has a single fact, its row count
		return 0, fmt.Errorf("%s has grown since the state was saved (saved: [%s], current: [%s]), "+
			"but rows cannot be added to a packed, concatenated or otherwise derived source of a mixture; %s",
			label, saved.text(), now.text(), newSourceAdvice)
	}
	savedRows = saved.Facts[0].count
	if saved.Files == (Listing{}) { // the saved state has no fingerprint of the files
		c.warn("%s has grown since the state was saved, and its first %d rows are assumed to be the original rows; "+
			"if a new file sorts before an original file, some rows will be repeated", label, savedRows)
	}
	return savedRows, nil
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
func (c *comparison) checkPaths(id int, saved, now Source) error {
	if saved.Paths == nil || slices.Equal(saved.Paths, now.Paths) {
		return nil
	}
	paths := strings.Join(now.Paths, ", ")
	if other := slices.IndexFunc(c.saved.Sources, func(s Source) bool { return slices.Equal(s.Paths, now.Paths) }); other >= 0 {
		return fmt.Errorf("%s now refers to the data that was saved as %s (current source order: %s); "+
			"restore the original order or names of the sources",
			saved.label(id), c.saved.Sources[other].label(other), c.now.firstPaths())
	}
	if i := slices.IndexFunc(c.now.Sources, func(s Source) bool { return slices.Equal(s.Paths, saved.Paths) }); i >= 0 {
		return fmt.Errorf("the mixture's sources were reordered or renamed since the state was saved: %s is now %s (replaced by path %s); "+
			"restore the original order or names of the sources, and add new sources at the end",
			saved.label(id), c.now.Sources[i].label(i), paths)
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

// warnIfMoved warns if a path has changed in a run that has several. This is not an error, since data may be moved.
func (c *comparison) warnIfMoved(label string, saved, now Source) {
	moved := len(saved.Paths) > 0 && !slices.Equal(saved.Paths, now.Paths)
	hasSeveralPaths := len(c.now.Sources) > 1 || len(now.Paths) > 1
	if moved && hasSeveralPaths {
		c.warn("the path of %s has changed from %s to %s since the state was saved; resuming because the size is unchanged",
			label, strings.Join(saved.Paths, ", "), strings.Join(now.Paths, ", "))
	}
}

// checkGrowth examines a source whose facts differ. It notes a change if all of these hold, and otherwise fails:
//
//   - Rows were appended, and nothing else differs.
//   - No selection or weights refer to the rows by index.
//   - The current epoch is not already reading the source (midEpoch is false).
func (c *comparison) checkGrowth(label string, saved, now Source, midEpoch bool) error {
	errChanged := fmt.Errorf("%s has changed since the state was saved (saved: [%s], current: [%s]); %w",
		label, saved.text(), now.text(), ErrOther)
	if len(saved.Facts) != len(now.Facts) {
		return errChanged
	}
	added := 0
	usesIndices := c.data.Selected
	hasOtherChanges := false
	for i, fact := range now.Facts {
		before := saved.Facts[i]
		isSameTable := fact.kind == table && before.kind == table && fact.source == before.source
		if isSameTable && fact.count > before.count {
			added += fact.count - before.count
			usesIndices = usesIndices || now.usesRowIndices(fact)
		} else if fact.rule != before.rule { // rule is the text without derived counts, such as packed rows
			hasOtherChanges = true
		}
	}
	if added == 0 {
		return errChanged
	}
	growth := fmt.Sprintf("%s has grown by %d rows", label, added)
	if usesIndices {
		return fmt.Errorf("%s has grown by %d rows since the state was saved, so its split, selection or weights "+
			"would apply to different rows; %s", label, added, newSourceAdvice)
	}
	if hasOtherChanges {
		return errChanged
	}
	if midEpoch {
		return fault.Optionf("%s has grown by %d rows, but Config.AllowChanges allows a dataset to grow only between epochs; "+
			"until the current epoch ends, %s", label, added, newSourceAdvice)
	}
	c.note("%s (saved: [%s], current: [%s])", growth, saved.text(), now.text())
	return nil
}

// usesRowIndices reports whether a selection or weights refer to the rows of a table by their indices.
func (s Source) usesRowIndices(table Fact) bool {
	return slices.ContainsFunc(s.Facts, func(f Fact) bool {
		refersToRows := f.kind == selection || f.kind == mixtureWeights
		// Fact.source is a path through nested sources, such as "source 1: source 0: ".
		enclosesTable := strings.HasPrefix(table.source, f.source)
		return refersToRows && enclosesTable
	})
}

// checkOrder fails if the order of a source has changed. The one change that it accepts is a new global batch
// size between epochs.
func (c *comparison) checkOrder(label string, saved, now Order) error {
	differsBeyondBatch := saved.base != now.base // base omits the global batch size and the lanes
	batchIsUnchanged := saved.Global == c.data.Global
	switch {
	case saved == now:
		return nil
	case differsBeyondBatch || batchIsUnchanged: // a new global batch size does not explain the difference
		return orderChangedError(label, saved, now)
	case c.at.Position > 0:
		return fault.OtherBatchf("cannot change the global batch size in the middle of an epoch because the sampling " +
			"order depends on it; keep the original size until the epoch ends")
	}
	return nil // the global batch size has changed between epochs
}

func orderChangedError(label string, saved, now Order) error {
	return fmt.Errorf("the sampling order of %s changed from %s to %s; %w", label, saved.text, now.text, ErrOther)
}
