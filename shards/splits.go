package shards

import (
	"github.com/shardfeed/shardfeed/shards/internal/discover"
)

// SplitError is the error of Open for data that is split into sets for training and
// testing, which must not be mixed.
type SplitError struct {
	Path string
	// Splits has the path to open for each split: "train", "test", "validation" and others.
	// Options.Split accepts the same names.
	Splits map[string]string
}

// Error names the splits and their paths.
func (e *SplitError) Error() string { return (*discover.SplitError)(e).Error() }
