package view

import (
	"fmt"
	"slices"
)

// These warnings say that packing has changed what a model gets. Each comes once for all sources.

// warnOfLeftOut warns that a table's column of arrays isn't in the batches.
func (t *table) warnOfLeftOut(column string) {
	message := "pack leaves out column %q, which doesn't have a value for each token: if the model needs it, name it in Packing.Keep, or else remove it"
	switch {
	case slices.Contains([]string{inputIDs, attentionMask}, column) || slices.Contains(t.warnedOf, column):
		return
	case slices.Contains(t.leftOutImages, column):
		message = "pack leaves out the images of column %q: if the model needs them, let a Stream's transform make arrays for Packing.Keep, or else remove the column"
	case column == positionIDs:
		message = "pack replaces column %q by positions that count from 0 in each document: if the model needs its own, name it in Packing.Keep, or else remove it"
	}
	t.warned.Do("left out "+column, func() { t.opts.Warn(t.name + ": " + fmt.Sprintf(message, column)) })
}

// warnOfSplit warns that a document is split, if it has a loss mask. A mask of padding marks no answer.
func (t *table) warnOfSplit() {
	if t.lossMask == "" || t.lossMask == attentionMask {
		return
	}
	t.warned.Do("split", func() {
		t.opts.Warn(fmt.Sprintf(`%s: pack splits a document that has the loss mask %q, so an answer may train without its prompt: `+
			`with the strategy "best_fit", pack longer rows, or set Packing.TooLong to "drop"`, t.name, t.lossMask))
	})
}
