package discover

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/discover/tablelog"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// A search looks at many optional files, such as logs, cards and markers, and continues if one cannot be read. This
// file makes sure that such a failure is reported, whichever check has met it.

// A failure is a storage error, with the file, directory or pattern whose request has failed.
type failure struct {
	name string
	err  error
}

// failureLog records the storage failures during a search.
type failureLog struct {
	mu       sync.Mutex
	failures []failure
}

// watch returns a context that adds its failures to the log.
func (l *failureLog) watch(ctx context.Context) context.Context {
	return source.WatchFailures(ctx, func(name string, err error) {
		if fault.IsStorageFailure(err) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.failures = append(l.failures, failure{name, err})
		}
	})
}

// count returns the number of storage failures so far.
func (l *failureLog) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.failures)
}

// unreported returns the failures that result does not wrap. result is the error of the search s,
// which is nil if the search could not start.
func (l *failureLog) unreported(s *search, result error) []failure {
	l.mu.Lock()
	defer l.mu.Unlock()
	if fault.IsStorageFailure(result) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(l.failures), func(f failure) bool {
		return errors.Is(result, f.err) || s != nil && s.isForbiddenOutside(f.err)
	})
}

// reportFailures raises a doubt about d if one of failures may have hidden a file that describes the dataset.
// Otherwise, or if the user has settled that doubt, it warns.
func (s *search) reportFailures(d *Found, failures []failure) error {
	if i := slices.IndexFunc(failures, s.mayHideDescription); i >= 0 && d.Index == nil {
		mayHaveLog := slices.ContainsFunc(d.Files, func(f source.File) bool { return tablelog.MayBelongToTable(&f) })
		d.Choice.HasLog = d.Choice.HasLog || mayHaveLog
		s.doubt(note.Doubt{
			Cause:  fmt.Sprintf("%s: cannot read a file or directory that may affect which rows belong to the dataset: %v", s.path, failures[i].err),
			Advice: "make it readable, and try again",
		})
		if err := s.settleDoubts(d); err != nil {
			return err
		}
	}
	s.Notes.Warnf("%s: cannot read a file or directory near the data, so it was not checked: %v", s.path, failures[0].err)
	return nil
}

// skippedDir matches a relative path in a directory that listings skip. logDir matches the logs among them.
var (
	skippedDir = lazy.Regexp(`(^|/)_`)
	logDir     = lazy.Regexp(`(^|/)_(delta_log|spark_metadata|started_|committed_)`)
)

// mayHideDescription reports whether f may concern a log, a dataset card or a marker.
func (s *search) mayHideDescription(f failure) bool {
	if s.files[0].IsFromCachedListing() { // the server is unreachable, and whatever earlier runs have found is cached too
		return false
	}
	if failed, ok := errors.AsType[*fs.PathError](f.err); ok {
		rel := strings.TrimPrefix(cleanPath(failed.Path), s.base)
		if skippedDir().MatchString(rel) && !logDir().MatchString(rel) {
			return false
		}
	}
	// A listed file is reported by its reader, or is not needed.
	isListed := slices.ContainsFunc(s.files, func(file source.File) bool { return file.Name == f.name })
	return !isListed || path.Base(f.name) == "README.md"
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
