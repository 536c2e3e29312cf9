package format

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
)

// mixedSplitsPhrase identifies the warnings of WarnMixedSplits. It must not change, because the cache and indexes
// store warnings as text.
const mixedSplitsPhrase = " are read together, although they may be different splits; " +
	"to read only the training data, extract the archive, or select rows by the column __key__"

// WarnMixedSplits warns that the sample keys training and heldOut, found while reading archive, suggest different
// splits.
func WarnMixedSplits(ctx context.Context, archive, training, heldOut string) {
	Warn(ctx, fmt.Sprintf("%s: %q and %q%s", archive, training, heldOut, mixedSplitsPhrase))
}

// LimitMixedSplits returns a function that forwards a dataset's warnings to warn. Of those from WarnMixedSplits, it
// forwards only the first, or none if wantsAllSplits is true. A reader cannot decide that, because its warnings are
// stored for each archive, and replayed for any split.
func LimitMixedSplits(warn func(string), wantsAllSplits bool) func(string) {
	var hasWarned atomic.Bool
	return func(message string) {
		keys, _, isMixed := strings.Cut(message, mixedSplitsPhrase)
		if !isMixed {
			warn(message)
		} else if !wantsAllSplits && !hasWarned.Swap(true) {
			warn(keys + mixedSplitsPhrase +
				`; if the samples belong together, open a path that contains only their archives, and set Options.Split to "*"`)
		}
	}
}
