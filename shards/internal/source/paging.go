package source

import (
	"errors"
	"fmt"
	"net/http"
)

// maxIdlePages is how many pages in a row may bring nothing new. Stores send empty pages while they
// pass over deleted objects, so only very many of them mean that a listing has no end.
const maxIdlePages = 2000

// paging follows the pages of one listing. A server may repeat some entries, and needn't sort them.
// But it must get on, since a listing that starts again may never show its last entries.
type paging struct {
	names  map[string]bool // of the entries so far
	tokens map[string]bool
	idle   int // pages in a row without a new entry

	// Of the current page:
	advanced bool // whether it has a new entry
	repeated bool // whether it has a file of an earlier page
}

func newPaging() *paging { return &paging{names: map[string]bool{}, tokens: map[string]bool{}} }

// add notes an entry of the current page, and reports whether it is new. A directory may be in
// several pages, since its files are.
func (p *paging) add(name string, isDir bool) bool {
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

// turn ends the current page. next is the token or URL of the next one, or "" after the last.
func (p *paging) turn(next string) error {
	if p.tokens[next] || p.repeated && !p.advanced {
		return incomplete("the server sends the same page again")
	}
	p.idle++
	if p.advanced {
		p.idle = 0
	}
	if p.idle >= maxIdlePages {
		return incomplete(fmt.Sprintf("the server has sent %d pages in a row without a file", p.idle))
	}
	p.tokens[next] = true
	p.advanced, p.repeated = false, false
	return nil
}

// errIncomplete marks a listing that can't be followed to its end.
var errIncomplete = errors.New("the listing is incomplete")

func incomplete(why string) error {
	return fmt.Errorf("%w: %s: check the server and any proxy before it, or name the files, as in train-{000..099}.tar", errIncomplete, why)
}

// noListing returns the error for an answer that has the status 200, and isn't a whole page. It
// doesn't quote the answer, which may repeat the request with its signature.
func noListing(check string) error {
	text := "the server's answer isn't a listing, or is truncated: check " + check + ", and any proxy"
	return &refusal{status: http.StatusOK, text: text, doubt: true}
}
