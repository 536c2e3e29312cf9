package remote

import (
	"errors"
	"fmt"
	"net/http"
)

// maxIdlePages is how many pages in a row may bring nothing new. Stores send empty pages while they
// pass over deleted objects, so only very many of them mean that a listing has no end.
const maxIdlePages = 2000

// Paging follows the pages of one listing. A server may repeat some entries, and needn't sort them.
// But it must get on, since a listing that starts again may never show its last entries.
type Paging struct {
	names  map[string]bool // of the entries so far
	tokens map[string]bool
	idle   int // pages in a row without a new entry

	// Of the current page:
	advanced bool // whether it has a new entry
	repeated bool // whether it has a file of an earlier page
}

// NewPaging starts a listing.
func NewPaging() *Paging { return &Paging{names: map[string]bool{}, tokens: map[string]bool{}} }

// Add notes an entry of the current page, and reports whether it is new. A directory may be in
// several pages, since its files are.
func (p *Paging) Add(name string, isDir bool) bool {
	if isDir {
		name += "\x00" // an object may have the same name
	}
	if p.names[name] {
		p.repeated = p.repeated || !isDir
		return false
	}
	p.names[name] = true
	p.advanced = true
	return true
}

// Turn ends the current page. next is the token or URL of the next one, or "" after the last.
func (p *Paging) Turn(next string) error {
	if p.tokens[next] || p.repeated && !p.advanced {
		return Incomplete("the server returned the same page twice")
	}
	p.idle++
	if p.advanced {
		p.idle = 0
	}
	if p.idle >= maxIdlePages {
		return Incomplete(fmt.Sprintf("the server returned %d consecutive pages without any files", p.idle))
	}
	p.tokens[next] = true
	p.advanced, p.repeated = false, false
	return nil
}

// ErrIncomplete marks a listing that can't be followed to its end.
var ErrIncomplete = errors.New("the file listing is incomplete")

// Incomplete returns an ErrIncomplete with a reason and advice.
func Incomplete(why string) error {
	return fmt.Errorf("%w: %s; check the server and any proxy, or specify the files explicitly, as in train-{000..099}.tar",
		ErrIncomplete, why)
}

// NoListing returns the error for an answer that has the status 200, and isn't a whole page. It
// doesn't quote the answer, which may repeat the request with its signature.
func NoListing(check string) error {
	text := "the server returned an invalid or truncated file listing; check " + check + " and any proxy"
	return &Refusal{Status: http.StatusOK, Text: text, doubt: true}
}
