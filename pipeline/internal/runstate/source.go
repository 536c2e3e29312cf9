package runstate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// This file checks that a source of a resumed run still has the rows that it was saved with. It compares the
// source's paths, a fingerprint of its files, its sampling order, and its facts (statements such as "60000 rows").
// If the facts differ, growth.go checks that rows were only appended.
//
// In each function, saved describes the source as it was saved, and now as it is now.

// continueSource checks that source i of the current mixture has the rows of the saved source id, possibly
// followed by new rows. It then updates that source in the result.
func (c *comparison) continueSource(i, id int) (err error) {
	saved, now := c.result.Sources[id], c.now.Sources[i] // the result starts as a copy of the saved state
	set := c.datasets[i].Set
	saved.Name = cmp.Or(now.Name, saved.Name)
	if err := c.checkPaths(id, saved, now); err != nil {
		return err
	}
	// Growth is the only valid reason for different facts. checkSourceGrowth fails if there is another.
	hasGrown := !slices.Equal(saved.Facts, now.Facts)
	savedRows := set.Rows()
	if hasGrown {
		savedRows, err = c.checkSourceGrowth(id, saved, now, set)
	} else {
		err = c.checkFiles(id, saved, now, set)
	}
	if err != nil {
		return err
	}
	c.warnIfMoved(saved.label(id), saved, now)
	if err := c.checkOrderOfSavedRows(id, saved, set, savedRows); err != nil {
		return err
	}

	updated := saved
	updated.Facts, updated.Paths = now.Facts, now.Paths
	updated.Files = cmp.Or(now.Files, saved.Files)
	if hasGrown {
		// The new rows join in the next stage. A stage is a period of the run with fixed sources and weights.
		nextStage := len(c.result.Stages)
		updated.Grown = append(slices.Clip(saved.Grown), Growth{Stage: nextStage, Rows: savedRows})
	}
	c.result.Sources[id] = updated
	return nil
}

// checkPaths fails if the paths show that two sources have been mixed up.
func (c *comparison) checkPaths(id int, saved, now Source) error {
	if !hasMoved(saved, now) {
		return nil
	}
	if otherID := c.saved.sourceWithPaths(now.Paths); otherID >= 0 {
		return fmt.Errorf("the mixture's sources appear to have been reordered or renamed: "+
			"%s now refers to the data that was saved as %s (current source order: %s); "+
			"restore the original order or names of the sources",
			saved.label(id), c.saved.Sources[otherID].label(otherID), c.now.firstPaths())
	}
	if i := c.now.sourceWithPaths(saved.Paths); i >= 0 {
		return fmt.Errorf("the mixture's sources were reordered or renamed since the state was saved: "+
			"%s is now %s, and %s has taken its place; "+
			"restore the original order or names, and add new sources at the end",
			saved.label(id), c.now.Sources[i].label(i), strings.Join(now.Paths, ", "))
	}
	return nil
}

// hasMoved reports whether the paths of a source are known to have changed.
func hasMoved(saved, now Source) bool {
	return saved.Paths != nil && !slices.Equal(saved.Paths, now.Paths)
}

// sourceWithPaths returns the index of the first source with the given paths, or -1.
func (s State) sourceWithPaths(paths []string) int {
	return slices.IndexFunc(s.Sources, func(source Source) bool { return slices.Equal(source.Paths, paths) })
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

// checkFiles compares the files of a source whose facts are unchanged. Different files under the same paths only
// cause a warning, since they may have been rewritten with the same rows.
func (c *comparison) checkFiles(id int, saved, now Source, set *view.Set) error {
	filesChanged := saved.Files.differsFromFirstFiles(set) // files appended after the saved ones do not count
	if !filesChanged {
		return nil
	}
	if hasMoved(saved, now) {
		return fmt.Errorf("%s refers to different files than when the state was saved (saved: %s, current: %s); "+
			"restore the original path, and add the different data to the mixture as a new source",
			saved.label(id), strings.Join(saved.Paths, ", "), strings.Join(now.Paths, ", "))
	}
	c.warn("the files of %s have changed since the state was saved; "+
		"resuming on the assumption that they contain the same rows", saved.label(id))
	return nil
}

// warnIfMoved warns if a path has changed. Moving data is allowed, so it warns only in a run with several paths,
// which could have been mixed up.
func (c *comparison) warnIfMoved(label string, saved, now Source) {
	hadPaths := len(saved.Paths) > 0
	hasSeveralPaths := len(c.now.Sources) > 1 || len(now.Paths) > 1
	if hadPaths && hasMoved(saved, now) && hasSeveralPaths {
		c.note("the path of %s has changed from %s to %s since the state was saved; "+
			"resuming on the assumption that the new path contains the original rows",
			label, strings.Join(saved.Paths, ", "), strings.Join(now.Paths, ", "))
	}
}

// checkOrderOfSavedRows fails if the first savedRows rows of a source would now be sampled in a different order.
func (c *comparison) checkOrderOfSavedRows(id int, saved Source, set *view.Set, savedRows int) error {
	if saved.Order == (Order{}) { // the source was never read
		return nil
	}
	order, err := c.data.describeOrder(set, savedRows, c.saved.latestComponent(id).Lanes)
	if err != nil {
		return err
	}
	return c.checkOrder(saved.label(id), saved.Order, order)
}

// checkOrder fails if the order of a source has changed. The one change that it accepts is a new global batch
// size between epochs.
func (c *comparison) checkOrder(label string, saved, now Order) error {
	differsBeyondBatch := saved.withoutBatch != now.withoutBatch
	batchIsUnchanged := saved.Global == c.data.Global
	switch {
	case saved == now:
		return nil
	case differsBeyondBatch || batchIsUnchanged: // a new global batch size does not explain the difference
		return orderChangedError(label, saved, now)
	case c.at.Position > 0: // the run resumes in the middle of an epoch
		return fault.BatchMismatchf("cannot change the global batch size in the middle of an epoch because the sampling " +
			"order depends on it; keep the original size until the epoch ends")
	}
	return nil // the global batch size has changed between epochs
}

func orderChangedError(label string, saved, now Order) error {
	return fmt.Errorf("the sampling order of %s changed from %s to %s; %w", label, saved.text, now.text, ErrOther)
}
