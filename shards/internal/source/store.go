package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
)

// store is the API of one kind of object store. Each method is one try, without retries, except
// put. Errors of the server are *refusal.
type store interface {
	server

	// page lists the objects of a bucket whose keys begin with prefix. token is "" or page.next.
	// delimiter is "" or "/".
	page(ctx context.Context, bucket, prefix, delimiter, token string) (page, error)

	// put stores an object, in parts if it is large, with a checksum that the server verifies. It
	// calls try for each request. With over == nil the object must not exist; otherwise it must
	// still be that file. If not, the error wraps errTaken.
	put(ctx context.Context, bucket, key string, content *io.SectionReader, over *File) error

	// remove deletes an object. If there is none, it may return a refusal with the status 404.
	remove(ctx context.Context, bucket, key string) error

	// identity is what selects the server and the account, without secrets.
	identity() string
}

// page is a part of a listing.
type page struct {
	objects []object
	dirs    []string // whole prefixes, which end in the delimiter
	next    string   // "" in the last page
}

type object struct {
	key  string
	size int64
	tag  string // equals tagOf(the header of a GET)
}

// splitURL returns the bucket and the key of a URL in an object store.
func splitURL(url string) (bucket, key string) {
	_, rest, _ := strings.Cut(url, "://")
	bucket, key, _ = strings.Cut(rest, "/")
	return bucket, key
}

// objectStore is the backend of a store.
type objectStore struct {
	store
	scheme  scheme.Scheme
	latency latency
}

func (s *objectStore) url(bucket, key string) string {
	return s.scheme.Name + "://" + bucket + "/" + key
}

// split is splitURL for a URL that a user has written.
func (s *objectStore) split(url string) (bucket, key string, err error) {
	bucket, key = splitURL(url)
	if bucket == "" || isPattern(bucket) {
		return "", "", fmt.Errorf("%s: write %s with the name of a bucket", url, s.scheme.Form)
	}
	return bucket, key, nil
}

func (s *objectStore) open(ctx context.Context, f File) (Reader, error) {
	return openRemote(ctx, s, f, &s.latency), nil
}

func (s *objectStore) find(ctx context.Context, _ *listing, name string) (files []File, err error) {
	bucket, key, err := s.split(name)
	if err != nil {
		return nil, err
	}
	var denied error // a policy for a prefix denies HEAD for the prefix without its slash
	if key != "" && !strings.HasSuffix(key, "/") {
		f, err := s.stat(ctx, name)
		if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return []File{f}, err
		} else if errors.Is(err, fs.ErrPermission) && !isPattern(key) {
			denied = err
		}
		key += "/" // it may be a directory
	}
	p := pattern{base: s.url(bucket, key)}
	if isPattern(key) {
		if p, err = parsePattern(name); err != nil {
			return nil, err
		}
	}
	files, err = s.list(ctx, p)
	if err == nil && len(files) == 0 {
		err = cmp.Or(denied, none(name))
	} else if errors.Is(err, fs.ErrPermission) {
		err = cmp.Or(denied, err)
	}
	return files, err
}

func (s *objectStore) beside(ctx context.Context, f File, name string) (File, error) {
	dir, _ := path.Split(f.Name)
	g, err := s.stat(ctx, dir+name)
	return g, s.missingIfUnlisted(ctx, dir+name, err)
}

// missingIfUnlisted returns the error of a request for an object. If that was denied, it lists the
// name: under a policy for a prefix, S3 answers 403 for a missing object.
func (s *objectStore) missingIfUnlisted(ctx context.Context, name string, err error) error {
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	bucket, key := splitURL(name)
	listed := false
	other := s.pages(ctx, name, bucket, key, "/", func(p page) error {
		listed = listed || slices.ContainsFunc(p.objects, func(o object) bool { return o.key == key })
		return nil
	})
	if other == nil && !listed {
		return none(name)
	}
	return err
}

func (s *objectStore) stat(ctx context.Context, name string) (File, error) {
	f := File{Name: name, Root: name}
	return stat(ctx, s, f, func(ctx context.Context, f File) (*http.Response, error) {
		return s.request(ctx, http.MethodHead, f, 0, 0)
	})
}

// list lists the objects that p selects.
func (s *objectStore) list(ctx context.Context, p pattern) ([]File, error) {
	delimiter := ""
	if len(p.elems) == 1 {
		delimiter = "/" // so that only directories that match are listed
	}
	return s.listFrom(ctx, p, p.head(), delimiter)
}

// listFrom is list for the objects whose names begin with head after p.base.
func (s *objectStore) listFrom(ctx context.Context, p pattern, head, delimiter string) (files []File, err error) {
	bucket, base := splitURL(p.base)
	err = s.pages(ctx, p.base, bucket, base+head, delimiter, func(found page) error {
		for _, o := range found.objects {
			rel := strings.TrimPrefix(o.key, base)
			if p.selects(rel) || p.hides(rel) {
				files = append(files, File{Name: p.base + rel, Size: o.size, Tag: o.tag, Root: p.root(rel), Hidden: p.hides(rel)})
			} else if p.misses(rel) && o.mayHaveRows() {
				files = append(files, File{Name: p.base + rel, Hidden: true, unclean: true})
			}
		}
		for _, dir := range found.dirs {
			below, err := s.listDir(ctx, p, strings.TrimPrefix(dir, base))
			if err != nil {
				return err
			}
			files = append(files, below...)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return files, nil
}

// listDir is list for the directory rel, which lies directly in p.base and ends in a slash.
func (s *objectStore) listDir(ctx context.Context, p pattern, rel string) ([]File, error) {
	switch name := strings.TrimSuffix(rel, "/"); {
	case p.hides(rel):
		files, err := s.list(ctx, pattern{base: p.base + rel})
		return hiddenIf(true, slices.DeleteFunc(files, isUnclean)...), err
	case p.reaches(name):
		return s.list(ctx, pattern{base: p.base + rel})
	case isUncleanElement(name):
		return s.listFrom(ctx, p, rel, "")
	}
	return nil, nil
}

// pages calls use for each page of a listing, and fails unless that is whole. No entry comes twice, and
// without a delimiter there are no directories. Errors name the URL shown.
func (s *objectStore) pages(ctx context.Context, shown, bucket, prefix, delimiter string, use func(page) error) error {
	progress := newPaging()
	for token := ""; ; {
		var found page
		err := try(ctx, shown, fewTries, func(ctx context.Context) (err error) {
			found, err = s.page(ctx, bucket, prefix, delimiter, token)
			return err
		})
		if err == nil {
			found, err = found.fresh(prefix, progress)
		}
		if err != nil && token != "" {
			err = notMissing(err) // the first page has shown that the files exist
		}
		if err != nil {
			return fmt.Errorf("%s: %w", shown, fault.MarkUnreadable(err))
		}
		if delimiter == "" { // some servers always use one
			for _, dir := range found.dirs {
				if err := s.pages(ctx, shown, bucket, dir, "", use); err != nil {
					return err
				}
			}
			found.dirs = nil
		}
		if err := use(found); err != nil || found.next == "" {
			return err
		}
		token = found.next
	}
}

// fresh checks a page of the listing of prefix, and returns it without the entries of earlier pages.
func (p page) fresh(prefix string, progress *paging) (page, error) {
	outside := func(key string) error {
		return incomplete(fmt.Sprintf("the server lists %q, which doesn't begin with %q", key, prefix))
	}
	kept := page{next: p.next}
	for _, o := range p.objects {
		switch {
		case o.key+"/" == prefix: // the directory itself
		case !strings.HasPrefix(o.key, prefix):
			return page{}, outside(o.key)
		case progress.add(o.key, false):
			kept.objects = append(kept.objects, o)
		}
	}
	for _, dir := range p.dirs {
		if !strings.HasSuffix(dir, "/") {
			dir += "/"
		}
		switch {
		case !strings.HasPrefix(dir, prefix):
			return page{}, outside(dir)
		case dir != prefix && progress.add(dir, true):
			kept.dirs = append(kept.dirs, dir)
		}
	}
	return kept, progress.turn(p.next)
}
