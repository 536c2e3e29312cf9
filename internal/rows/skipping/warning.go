package skipping

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// OrWarn returns skipped, the user's callback for skipped rows. If that is nil, it returns a callback that passes a
// message to warn for each row that has not caused a warning yet.
func OrWarn(skipped func(error), warn func(string)) func(error) {
	if skipped != nil {
		return skipped
	}
	return func(err error) {
		if !errors.Is(err, fault.ErrWarned) {
			warn("skipping " + err.Error())
		}
	}
}

const cachedSuffix = " in total), which were reported when the files were first decoded"

// CachedWarning returns the warning that the cached rows of the dataset at path lack the given number of bad rows.
func CachedWarning(path string, rows int) string {
	return fmt.Sprintf("%s: skipping bad rows (%d%s", path, rows, cachedSuffix)
}

// WithoutCachedWarning returns a callback that passes all messages except a [CachedWarning] to warn, or to slog.Warn if
// warn is nil. It is for reopening a dataset whose bad rows have been reported.
func WithoutCachedWarning(warn func(string)) func(string) {
	if warn == nil {
		warn = func(message string) { slog.Warn(message) }
	}
	return func(message string) {
		if !strings.HasSuffix(message, cachedSuffix) {
			warn(message)
		}
	}
}
