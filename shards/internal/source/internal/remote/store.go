package remote

import (
	"context"
	"fmt"
	"io"
	"strings"
)

// MaxGet is the size of the largest object or answer that is read into memory, in bytes.
const MaxGet = 1 << 30

// Store is the API of one kind of object store. Each method is one try, without retries, except
// Put. Errors of the server are *Refusal.
type Store interface {
	Server

	// Page lists the objects of a bucket whose keys begin with prefix. token is "" or Page.Next.
	// delimiter is "" or "/".
	Page(ctx context.Context, bucket, prefix, delimiter, token string) (Page, error)

	// Put stores an object, in parts if it is large, with a checksum that the server verifies. It
	// calls Try for each request. With over == nil the object must not exist; otherwise it must
	// still be that file. If not, the error wraps ErrTaken.
	Put(ctx context.Context, bucket, key string, content *io.SectionReader, over *File) error

	// Remove deletes an object. If there is none, it may return a refusal with the status 404.
	Remove(ctx context.Context, bucket, key string) error

	// Identity is what selects the server and the account, without secrets.
	Identity() string
}

// Page is a part of a listing.
type Page struct {
	Objects []Object
	Dirs    []string // whole prefixes, which end in the delimiter
	Next    string   // "" in the last page
}

// Object is an entry of a listing.
type Object struct {
	Key  string
	Size int64
	Tag  string // equals TagOf(the header of a GET)
}

// SplitURL returns the bucket and the key of a URL in an object store.
func SplitURL(url string) (bucket, key string) {
	_, rest, _ := strings.Cut(url, "://")
	bucket, key, _ = strings.Cut(rest, "/")
	return bucket, key
}

// Fresh checks a page of the listing of prefix, and returns it without the entries of earlier pages.
func (p Page) Fresh(prefix string, progress *Paging) (Page, error) {
	outside := func(key string) error {
		return Incomplete(fmt.Sprintf("the server listed key %q, which does not have the requested prefix %q", key, prefix))
	}
	kept := Page{Next: p.Next}
	for _, o := range p.Objects {
		switch {
		case o.Key+"/" == prefix: // the directory itself
		case !strings.HasPrefix(o.Key, prefix):
			return Page{}, outside(o.Key)
		case progress.Add(o.Key, false):
			kept.Objects = append(kept.Objects, o)
		}
	}
	for _, dir := range p.Dirs {
		if !strings.HasSuffix(dir, "/") {
			dir += "/"
		}
		switch {
		case !strings.HasPrefix(dir, prefix):
			return Page{}, outside(dir)
		case dir != prefix && progress.Add(dir, true):
			kept.Dirs = append(kept.Dirs, dir)
		}
	}
	return kept, progress.Turn(p.Next)
}

// MayHaveRows reports whether an object is neither empty nor the marker of a folder, in which some
// programs write one byte.
func (o Object) MayHaveRows() bool {
	return o.Size > 1 || o.Size == 1 && !strings.HasSuffix(o.Key, "/")
}
