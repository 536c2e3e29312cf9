package format

import (
	"context"
	"fmt"
	"strings"
)

// One of these phrases follows the name of the file in each warning that makes shards.Verify fail. The cache and
// indexes store warnings as text, so they must not change.
const (
	disagrees    = ": it doesn't agree with "
	rowsMissing  = ": rows may be missing: "
	rowsRepeated = ": rows may be stale or repeated: "
)

// WarnOfMismatch tells the user that a file differs from its header or index. Its rows are read all the same, since
// saved positions rely on them. But shards.Verify counts the file as bad.
func WarnOfMismatch(ctx context.Context, file, describer, how string) {
	Warn(ctx, fmt.Sprintf("%s%s%s: %s; copy the data again", file, disagrees, describer, how))
}

// CompareSize calls WarnOfMismatch unless a file has the size that is described.
func CompareSize(ctx context.Context, file string, size int64, describer string, described int64) {
	if size < described {
		WarnOfMismatch(ctx, file, describer, fmt.Sprintf("the file has only %d of %d bytes, so it may be truncated",
			size, described))
	} else if size > described {
		WarnOfMismatch(ctx, file, describer, fmt.Sprintf("the file has %d bytes, expected %d", size, described))
	}
}

// MissingRows returns the warning for evidence that a file, or a series of files, is incomplete. It has the
// same consequences as WarnOfMismatch.
func MissingRows(file, evidence, advice string) string {
	return file + rowsMissing + evidence + "; " + advice
}

// RepeatedRows is MissingRows for evidence that some files don't belong to the data set.
func RepeatedRows(file, evidence, advice string) string {
	return file + rowsRepeated + evidence + "; " + advice
}

// Mismatched returns the file of a warning, if that is from WarnOfMismatch, MissingRows or RepeatedRows.
func Mismatched(warning string) (file string, ok bool) {
	for _, phrase := range []string{disagrees, rowsMissing, rowsRepeated} {
		if file, _, ok := strings.Cut(warning, phrase); ok {
			return file, true
		}
	}
	return "", false
}

// Mismatches returns the warnings that Mismatched accepts.
func Mismatches(warnings []string) (mismatches []string) {
	for _, warning := range warnings {
		if _, ok := Mismatched(warning); ok {
			mismatches = append(mismatches, warning)
		}
	}
	return mismatches
}
