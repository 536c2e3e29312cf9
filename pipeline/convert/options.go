package convert

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// Options configure a conversion. The zero Options copy all rows in order.
type Options struct {
	// Rows is the number of rows per shard. If it is 0, it is derived from Size.
	Rows int
	// Size is the approximate size of a shard in bytes. 0 means 128 MB.
	Size int64
	// Split maps subdirectory names to fractions of the rows, as in {"test": 0.1}. The rows are chosen at
	// random, and the remaining ones go to the subdirectory "train".
	Split map[string]float64
	// Shuffle writes the rows in random order.
	Shuffle bool
	// Seed selects the rows of Split and the order of Shuffle.
	Seed uint64
	// Part and Parts divide the conversion among several processes. Part is the index of this process, from 0 to
	// Parts-1. A Parts of 0 means 1. Apart from Part, all processes must use the same table, directory and
	// options.
	Part, Parts int
	// Progress, if not nil, is called with the number of rows that this process has written, and the number
	// that it has to write.
	Progress func(done, total int)
	// Warn receives messages about outages of the destination object storage. If it is nil, they go to
	// slog.Warn. It may be called from any goroutine.
	Warn func(message string)
}

// Validate returns an error if an option is invalid.
func (o Options) Validate() error {
	switch {
	case o.Rows < 0:
		return fault.Optionf("convert: invalid Options.Rows %d: the number of rows per shard cannot be negative", o.Rows)
	case o.Size < 0:
		return fault.Optionf("convert: invalid Options.Size %d: the shard size cannot be negative", o.Size)
	case o.Part < 0 || o.Part >= cmp.Or(o.Parts, 1):
		return fault.Optionf("convert: invalid Options.Part %d/%d: "+
			"the part index must be at least 0 and less than the number of parts (for example, 0/8 to 7/8)", o.Part, o.Parts)
	}
	total := 0.0
	for _, name := range slices.Sorted(maps.Keys(o.Split)) {
		share := o.Split[name]
		total += share
		if !isValidSplitName(name) {
			return fault.Optionf("convert: invalid Options.Split %s=%v: "+
				"the split name must be a plain directory name other than \"train\", without a leading dot", name, share)
		}
		validShare := share > 0 && total < 1 // "train" needs some rows too; false for NaN
		if !validShare {
			return fault.Optionf("convert: invalid Options.Split %s=%v: "+
				"expected a positive fraction, such as test=0.1; the fractions must add up to less than 1", name, share)
		}
	}
	return nil
}

// isValidSplitName reports whether name is a single, non-hidden path element other than the reserved "train".
func isValidSplitName(name string) bool {
	isSingleElement := filepath.IsLocal(name) && name == filepath.Base(name)
	return isSingleElement && name[0] != '.' && name != "train"
}
