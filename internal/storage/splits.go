package storage

import (
	"github.com/shardfeed/shardfeed/internal/storage/discover"
)

// SplitError is returned by [Open] when a dataset has several splits, such as training and test data, and none was
// selected.
type SplitError struct {
	Path string
	// Splits maps each split name, such as "train", "test" or "validation", to the path that opens it.
	// Options.Split accepts the same names.
	Splits map[string]string
}

// Error names the splits and their paths.
func (e *SplitError) Error() string { return (*discover.SplitError)(e).Error() }
