package remote

import (
	"errors"
	"fmt"
	"net/http"
)

// maxEmptyPages is the number of consecutive pages without a new entry after which a listing is assumed to be
// endless. It is large because object stores return empty pages while they skip deleted objects.
const maxEmptyPages = 2000

// PageTracker detects duplicates and loops in a paginated listing. A server may repeat entries or return them
// unsorted, but it must make progress: a listing that restarts may never reach its last entries.
type PageTracker struct {
	names      map[string]bool // entries seen so far
	tokens     map[string]bool
	emptyPages int // consecutive pages without a new entry

	// State of the current page:
	hasNewEntry  bool // whether the page contains a new entry
	hasDuplicate bool // whether the page contains a file that was already seen
}

// NewPageTracker returns a PageTracker for a new listing.
func NewPageTracker() *PageTracker {
	return &PageTracker{names: map[string]bool{}, tokens: map[string]bool{}}
}

// Add records an entry of the current page, and reports whether it is new. A directory may legitimately appear on
// several pages, because its files can span them.
func (p *PageTracker) Add(name string, isDir bool) bool {
	if isDir {
		name += "\x00" // distinguish the directory from an object with the same name
	}
	if p.names[name] {
		p.hasDuplicate = p.hasDuplicate || !isDir
		return false
	}
	p.names[name] = true
	p.hasNewEntry = true
	return true
}

// EndPage finishes the current page, and returns an error if the listing is not making progress. next is the token or
// URL of the next page, or "" after the last page.
func (p *PageTracker) EndPage(next string) error {
	if p.tokens[next] || p.hasDuplicate && !p.hasNewEntry {
		return IncompleteError("the server returned the same page twice")
	}
	p.emptyPages++
	if p.hasNewEntry {
		p.emptyPages = 0
	}
	if p.emptyPages >= maxEmptyPages {
		return IncompleteError(fmt.Sprintf("the server returned %d consecutive pages without any files", p.emptyPages))
	}
	p.tokens[next] = true
	p.hasNewEntry, p.hasDuplicate = false, false
	return nil
}

// ErrIncomplete indicates that a listing could not be read to its end.
var ErrIncomplete = errors.New("the file listing is incomplete")

// IncompleteError wraps ErrIncomplete with a reason and advice.
func IncompleteError(reason string) error {
	return fmt.Errorf("%w: %s; check the server and any proxy, or specify the files explicitly, as in train-{000..099}.tar",
		ErrIncomplete, reason)
}

// InvalidListingError returns the error for a response with status 200 that is not a valid listing page. It advises
// the user to check the named setting. It doesn't quote the response, which may echo the request's signature.
func InvalidListingError(setting string) error {
	text := "the server returned an invalid or truncated file listing; check " + setting + " and any proxy"
	return &StatusError{Status: http.StatusOK, Text: text, maybeSpurious: true}
}
