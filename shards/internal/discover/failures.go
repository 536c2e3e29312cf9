package discover

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// A search looks at many optional files, such as logs and markers. It continues if one cannot be read, because the
// rows are usually right anyway. This file makes sure that such a failure is reported, whichever check has met it.

// failureLog records the storage failures during a search, and the warnings that may already describe them.
type failureLog struct {
	mu       sync.Mutex
	failures []error
	warnings []string
}

// watch returns a context that adds to the log. Its warnings still reach the user.
func (l *failureLog) watch(parent context.Context) context.Context {
	ctx := format.WithWarn(parent, func(message string) {
		format.Warn(parent, message)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.warnings = append(l.warnings, message)
	})
	return source.WatchFailures(ctx, func(err error) {
		if fault.IsStorageFailure(err) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.failures = append(l.failures, err)
		}
	})
}

// firstUnreported returns the first failure that neither a warning nor result mentions, or nil. result is the error of
// the search s, which is nil if the search could not start.
func (l *failureLog) firstUnreported(s *search, result error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if fault.IsStorageFailure(result) {
		return nil
	}
	messages := append(slices.Clip(l.warnings), fmt.Sprint(result))
	for _, err := range l.failures {
		isReported := slices.ContainsFunc(messages, func(message string) bool { return strings.Contains(message, err.Error()) })
		if !isReported && (s == nil || !s.isForbiddenOutside(err)) {
			return err
		}
	}
	return nil
}

// isForbiddenOutside reports whether err denies access to a local file that is not below the dataset's path. Users often
// may read a dataset, but not the directories above it.
func (s *search) isForbiddenOutside(err error) bool {
	failed, ok := errors.AsType[*fs.PathError](err)
	if !ok || !errors.Is(err, fs.ErrPermission) {
		return false
	}
	// Abs fails only without a working directory, and then no relative path could have been listed.
	base, _ := slashpath.Abs(s.base + ".")
	name, _ := slashpath.Abs(failed.Path)
	if name == base {
		return s.isExplicitFileList() // the directory of named files does not have to be listable
	}
	return !strings.HasPrefix(name, strings.TrimSuffix(base, "/")+"/")
}

// uncheckedWarning returns the warning for a dataset path that was searched despite the failure err.
func uncheckedWarning(path string, err error) string {
	return fmt.Sprintf("%s: cannot read a file or directory that may affect which rows belong to the dataset: %v; "+
		"repair it, or move it away if it is unrelated", path, err)
}
