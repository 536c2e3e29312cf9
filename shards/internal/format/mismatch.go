package format

import (
	"context"
	"fmt"
	"strings"
)

// disagrees follows the name of the file in each warning of WarnOfMismatch. The cache and indexes store warnings as text,
// so it must not change.
const disagrees = ": it doesn't agree with "

// WarnOfMismatch tells the user that a file differs from its header or index. Its rows are read all the same, since
// saved positions rely on them. But shards.Verify counts the file as bad.
func WarnOfMismatch(ctx context.Context, file, describer, how string) {
	Warn(ctx, fmt.Sprintf("%s%s%s: %s: copy the data again", file, disagrees, describer, how))
}

// CompareSize calls WarnOfMismatch unless a file has the size that is described.
func CompareSize(ctx context.Context, file string, size int64, describer string, described int64) {
	if size < described {
		WarnOfMismatch(ctx, file, describer, fmt.Sprintf("it has only %d of %d bytes, so it may be truncated", size, described))
	} else if size > described {
		WarnOfMismatch(ctx, file, describer, fmt.Sprintf("it has %d bytes instead of %d", size, described))
	}
}

// Mismatched returns the file of a warning, if that is from WarnOfMismatch.
func Mismatched(warning string) (file string, ok bool) {
	file, _, ok = strings.Cut(warning, disagrees)
	return file, ok
}
