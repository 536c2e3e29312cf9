package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/glob"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// objectStore adapts a remote.Store, such as S3, to the backend interface.
type objectStore struct {
	remote.Store
	scheme  scheme.Scheme
	latency latencyTracker
}

func (s *objectStore) url(bucket, key string) string {
	return s.scheme.Name + "://" + bucket + "/" + key
}

// splitURL splits a user-supplied URL into its bucket and key. It fails if the bucket name is empty or has wildcards.
func (s *objectStore) splitURL(url string) (bucket, key string, err error) {
	bucket, key = remote.SplitURL(url)
	if bucket == "" || glob.IsPattern(bucket) {
		return "", "", fmt.Errorf("missing or invalid bucket name in %s: expected %s", url, s.scheme.Form)
	}
	return bucket, key, nil
}

func (s *objectStore) open(ctx context.Context, f File) (Reader, error) {
	return openRemote(ctx, s, f, &s.latency), nil
}

func (s *objectStore) find(ctx context.Context, _ *listing, name string) (files []File, err error) {
	bucket, key, err := s.splitURL(name)
	if err != nil {
		return nil, err
	}
	var denied error // a prefix-scoped access policy denies HEAD on the prefix without its slash
	hasMarker := false
	if key != "" && !strings.HasSuffix(key, "/") {
		f, err := s.statUnlessMarker(ctx, name)
		if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return []File{f}, err
		} else if errors.Is(err, fs.ErrPermission) && !glob.IsPattern(key) {
			denied = err
		}
		hasMarker = err == errMarker
		key += "/" // it may be a directory
	}
	p := glob.Pattern{Base: s.url(bucket, key)}
	if glob.IsPattern(key) {
		if p, err = glob.Parse(name); err != nil {
			return nil, err
		}
	}
	files, err = s.list(ctx, p)
	for i := range files {
		files[i].hasMarker = hasMarker
	}
	if err == nil && len(files) == 0 {
		err = cmp.Or(denied, remote.NoFilesError(name))
	} else if errors.Is(err, fs.ErrPermission) {
		err = cmp.Or(denied, err)
	}
	return files, err
}

func (s *objectStore) sibling(ctx context.Context, f File, name string) (File, error) {
	dir, _ := path.Split(f.Name)
	g, err := s.stat(ctx, dir+name)
	return g, s.missingIfUnlisted(ctx, dir+name, err)
}

// missingIfUnlisted converts a permission error for the named object to a not-found error if a listing shows that the
// object does not exist. S3 returns 403 for missing objects under a prefix-scoped access policy. Other errors are
// returned unchanged.
func (s *objectStore) missingIfUnlisted(ctx context.Context, name string, err error) error {
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	bucket, key := remote.SplitURL(name)
	listed := false
	listErr := s.forEachPage(ctx, name, bucket, key, "/", func(p remote.Page) error {
		listed = listed || slices.ContainsFunc(p.Objects, func(o remote.Object) bool { return o.Key == key })
		return nil
	})
	if listErr == nil && !listed {
		return remote.NoFilesError(name)
	}
	return err
}

func (s *objectStore) stat(ctx context.Context, name string) (File, error) {
	f := File{Name: name, Root: name}
	return stat(ctx, s, f, func(ctx context.Context, f File) (*http.Response, error) {
		return s.Request(ctx, http.MethodHead, f.toRemote(), 0, 0)
	})
}

// list returns the objects that match p.
func (s *objectStore) list(ctx context.Context, p glob.Pattern) ([]File, error) {
	delimiter := ""
	if len(p.Elems) == 1 {
		delimiter = "/" // so that only directories that match are listed
	}
	return s.listPrefix(ctx, p, p.LiteralPrefix(), delimiter)
}

// listPrefix returns the objects that match p and whose URLs begin with p.Base+prefix. delimiter is "/" to descend
// only into relevant directories, or "" for a flat listing.
func (s *objectStore) listPrefix(ctx context.Context, p glob.Pattern, prefix, delimiter string) (files []File, err error) {
	bucket, base := remote.SplitURL(p.Base)
	dirs := dirSet{} // relative to p.Base
	err = s.forEachPage(ctx, p.Base, bucket, base+prefix, delimiter, func(found remote.Page) error {
		for _, o := range found.Objects {
			rel := strings.TrimPrefix(o.Key, base)
			dirs.addParents(rel)
			if p.Selects(rel) || p.Hides(rel) {
				files = append(files, File{Name: p.Base + rel, Size: o.Size, Tag: o.Tag, Root: p.Root(rel), Hidden: p.Hides(rel)})
			} else if p.SelectsIfCleaned(rel) && o.MayHaveRows() {
				files = append(files, File{Name: p.Base + rel, Hidden: true, hasUncleanKey: true})
			}
		}
		for _, dir := range found.Dirs {
			rel := strings.TrimPrefix(dir, base)
			dirs.addParents(rel)
			nested, err := s.listDir(ctx, p, rel)
			if err != nil {
				return err
			}
			files = append(files, nested...)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return dirs.deleteMarkers(p.Base, files), nil
}

// listDir returns the objects under the directory rel that match p. rel must be a direct child of p.Base, and end in
// a slash.
func (s *objectStore) listDir(ctx context.Context, p glob.Pattern, rel string) ([]File, error) {
	switch name := strings.TrimSuffix(rel, "/"); {
	case p.Hides(rel):
		files, err := s.list(ctx, glob.Pattern{Base: p.Base + rel})
		return markHiddenIf(true, slices.DeleteFunc(files, isUnclean)...), err
	case p.MaySelectUnder(name):
		return s.list(ctx, glob.Pattern{Base: p.Base + rel})
	case glob.IsUncleanElement(name):
		return s.listPrefix(ctx, p, rel, "")
	}
	return nil, nil
}

// listsOnlyDirectories reports whether bucket rejects a listing whose prefix does not end in a slash.
func (s *objectStore) listsOnlyDirectories(bucket string) bool {
	return s.scheme.Name == "s3" && remote.IsS3DirectoryBucket(bucket)
}

// forEachPage lists the keys in bucket that begin with prefix, and calls visit for each page. It removes duplicate
// entries, and fails if the listing is incomplete. If delimiter is "", the pages contain no directories. displayURL
// identifies the listing in error messages.
func (s *objectStore) forEachPage(ctx context.Context, displayURL, bucket, prefix, delimiter string, visit func(remote.Page) error) error {
	sentPrefix, sentDelimiter := prefix, delimiter
	if dir, partialName := path.Split(prefix); partialName != "" && s.listsOnlyDirectories(bucket) {
		sentPrefix, sentDelimiter = dir, "/"
	}
	progress := remote.NewPageTracker()
	for token := ""; ; {
		var found remote.Page
		err := remote.Try(ctx, displayURL, remote.FewTries, func(ctx context.Context) (err error) {
			found, err = s.Page(ctx, bucket, sentPrefix, sentDelimiter, token)
			return err
		})
		if err == nil {
			found, err = found.Deduplicate(sentPrefix, progress)
		}
		if err != nil && token != "" {
			err = remote.MaskNotExist(err) // the first page proved that the path exists
		}
		if err != nil {
			return fmt.Errorf("%s: %w", displayURL, fault.MarkUnreadable(err))
		}
		if sentPrefix != prefix {
			found = found.WithPrefix(prefix)
		}
		if delimiter == "" { // some servers group keys into directories anyway
			for _, dir := range found.Dirs {
				if err := s.forEachPage(ctx, displayURL, bucket, dir, "", visit); err != nil {
					return err
				}
			}
			found.Dirs = nil
		}
		if err := visit(found); err != nil || found.Next == "" {
			return err
		}
		token = found.Next
	}
}
