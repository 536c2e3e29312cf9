package remote

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
)

// MaxBodySize is the size in bytes of the largest object or API response that is read into memory.
const MaxBodySize = 1 << 30

// Store is a client for one kind of object store. Except for Put, its methods don't retry. Error responses are
// returned as a *StatusError.
type Store interface {
	Server

	// Page returns one page of the objects in bucket whose keys begin with prefix. token is "" for the first page,
	// and Page.Next afterwards. delimiter is "" or "/".
	Page(ctx context.Context, bucket, prefix, delimiter, token string) (Page, error)

	// Put uploads an object, in parts if it is large, with a checksum that the server verifies. It retries each
	// request with retrier. If previous is nil, the object must not exist; otherwise it must still have the version tag
	// of previous. If that condition fails, the error wraps ErrPreconditionFailed.
	Put(ctx context.Context, bucket, key string, content *io.SectionReader, previous *File, retrier *Retrier) error

	// Remove deletes an object. If the object does not exist, it may return a *StatusError with status 404.
	Remove(ctx context.Context, bucket, key string) error

	// Identity returns a string that identifies the configured endpoint and account. It contains no secrets.
	Identity() string
}

// Page is one page of an object listing.
type Page struct {
	Objects []Object
	Dirs    []string // common key prefixes, in full and ending in the delimiter
	Next    string   // token for the next page, or "" on the last page
}

// Object describes one object in a listing.
type Object struct {
	Key  string
	Size int64
	Tag  string // version tag, equal to TagOf for a GET response
}

// SplitURL splits an object store URL into its bucket and key.
func SplitURL(url string) (bucket, key string) {
	_, rest, _ := strings.Cut(url, "://")
	bucket, key, _ = strings.Cut(rest, "/")
	return bucket, key
}

// Deduplicate returns p without the entries that tracker has already seen. It fails if an entry does not begin with
// prefix, or if the listing is not making progress.
func (p Page) Deduplicate(prefix string, tracker *PageTracker) (Page, error) {
	wrongPrefixError := func(key string) error {
		return IncompleteError(fmt.Sprintf("the server listed key %q, which does not have the requested prefix %q", key, prefix))
	}
	kept := Page{Next: p.Next}
	for _, o := range p.Objects {
		switch {
		case o.Key+"/" == prefix: // the directory itself
		case !strings.HasPrefix(o.Key, prefix):
			return Page{}, wrongPrefixError(o.Key)
		case tracker.Add(o.Key, false):
			kept.Objects = append(kept.Objects, o)
		}
	}
	for _, dir := range p.Dirs {
		if !strings.HasSuffix(dir, "/") {
			dir += "/"
		}
		switch {
		case !strings.HasPrefix(dir, prefix):
			return Page{}, wrongPrefixError(dir)
		case dir != prefix && tracker.Add(dir, true):
			kept.Dirs = append(kept.Dirs, dir)
		}
	}
	return kept, tracker.EndPage(p.Next)
}

// WithPrefix returns p without the entries that do not begin with prefix. It modifies the slices of p in place.
func (p Page) WithPrefix(prefix string) Page {
	p.Objects = slices.DeleteFunc(p.Objects, func(o Object) bool { return !strings.HasPrefix(o.Key, prefix) })
	p.Dirs = slices.DeleteFunc(p.Dirs, func(dir string) bool { return !strings.HasPrefix(dir, prefix) })
	return p
}

// IsS3DirectoryBucket reports whether bucket is the name of an S3 directory bucket, as used by S3 Express One Zone, or
// of an access point for one. AWS reserves these suffixes.
func IsS3DirectoryBucket(bucket string) bool {
	return strings.HasSuffix(bucket, "--x-s3") || strings.HasSuffix(bucket, "--xa-s3")
}

// MaxMarkerSize is the size in bytes of the largest directory marker whose key ends in a slash. Google's console has
// stored this word in its markers.
const MaxMarkerSize = int64(len("placeholder"))

// MayHaveRows reports whether o is neither empty nor a directory marker.
func (o Object) MayHaveRows() bool {
	return o.Size > MaxMarkerSize || o.Size > 0 && !strings.HasSuffix(o.Key, "/")
}
