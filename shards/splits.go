package shards

import (
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/discover"
)

// SplitError is the error of Open for data that is split into sets for training and
// testing, which must not be mixed.
type SplitError struct {
	Path string
	// Splits has the path to open for each split: "train", "test" and "validation".
	Splits map[string]string
}

// Error names the splits and their paths.
func (e *SplitError) Error() string {
	names := slices.Sorted(maps.Keys(e.Splits))
	return fmt.Sprintf("shards: %s has the splits %q: open one of them, such as '%s'", e.Path, names, e.Splits[names[len(names)-1]])
}

// oneSplit returns a SplitError if the files belong to several splits.
func oneSplit(path string, files []string) error {
	if splits := discover.Splits(path, files); splits != nil {
		return &SplitError{path, splits}
	}
	return nil
}
