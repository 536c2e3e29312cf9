package source

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"slices"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// The functions in this file access objects by their exact names, without patterns or cached listings. They wait out
// an outage only if the bucket has already responded to a request in the same session (see With).

// parseStoreURL returns the object store, bucket and key that url refers to. The key may be empty.
func parseStoreURL(url string) (s *objectStore, bucket, key string, err error) {
	if err := CheckURL(url); err != nil {
		return nil, "", "", err
	}
	b, _ := backendOf(url)
	s, ok := b.(*objectStore)
	if !ok {
		return nil, "", "", fmt.Errorf("%s is not an object storage URL", redact.Path(url))
	}
	bucket, key, err = s.splitURL(url)
	return s, bucket, key, err
}

// parseObjectURL is like parseStoreURL, but fails if url names only a bucket and no object.
func parseObjectURL(url string) (s *objectStore, bucket, key string, err error) {
	s, bucket, key, err = parseStoreURL(url)
	if err == nil && key == "" {
		err = fmt.Errorf("%s is a bucket; add an object name to the URL", url)
	}
	return s, bucket, key, err
}

// Objects returns all objects whose URLs begin with prefix, including hidden ones, sorted by name. An empty result is
// not an error. The error for a missing bucket doesn't wrap fs.ErrNotExist.
func Objects(ctx context.Context, prefix string) ([]File, error) {
	s, bucket, key, err := parseStoreURL(prefix)
	if err != nil {
		return nil, err
	}
	var files []File
	err = s.forEachPage(ctx, prefix, bucket, key, "", func(p remote.Page) error {
		for _, o := range p.Objects {
			name := s.url(bucket, o.Key)
			files = append(files, File{Name: name, Size: o.Size, Tag: o.Tag, Root: name})
		}
		return nil
	})
	if err != nil {
		return nil, remote.MaskNotExist(err)
	}
	slices.SortFunc(files, CompareNames)
	return files, nil
}

// Get returns the content and metadata of a small object. If the object does not exist, the error wraps
// fs.ErrNotExist.
func Get(ctx context.Context, url string) ([]byte, File, error) {
	s, _, _, err := parseObjectURL(url)
	if err != nil {
		return nil, File{}, err
	}
	f := File{Name: url, Root: url}
	var content bytes.Buffer
	err = remote.Try(ctx, url, remote.FewTries, func(ctx context.Context) error {
		resp, err := s.Request(ctx, http.MethodGet, f.toRemote(), 0, 0)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		content.Reset()
		f.Tag = remote.TagOf(resp.Header)
		f.Size, err = content.ReadFrom(io.LimitReader(remote.WatchBody(ctx, resp.Body), remote.MaxBodySize+1))
		if err != nil {
			return remote.InterruptedError(f.Size, resp.ContentLength, err)
		}
		if sum := remote.ChecksumOf(resp.Header); sum != nil && !hasUnknownLength(resp) && f.Size <= remote.MaxBodySize {
			sum.Write(content.Bytes())
			return sum.Check()
		}
		return nil
	})
	switch {
	case remote.IsMissing(err):
		return nil, File{}, fmt.Errorf("%s: %w", url, err)
	case err != nil:
		return nil, File{}, s.missingIfUnlisted(ctx, url, remote.MaskNotExist(fmt.Errorf("%s: %w", url, err)))
	case f.Size > remote.MaxBodySize:
		return nil, File{}, fmt.Errorf("object %s exceeds the size limit of %d bytes; check the URL", url, remote.MaxBodySize)
	}
	return content.Bytes(), f, nil
}

// Create writes a new object. If the object already exists, the error wraps fs.ErrExist.
func Create(ctx context.Context, url string, content *io.SectionReader) error {
	err := write(ctx, url, content, nil)
	if errors.Is(err, remote.ErrPreconditionFailed) {
		return fmt.Errorf("%s: %w", url, fs.ErrExist)
	}
	return err
}

// Replace overwrites the object f, provided that it still exists with the version tag f.Tag. Otherwise the error
// wraps fs.ErrExist.
func Replace(ctx context.Context, f File, content *io.SectionReader) error {
	previous := f.toRemote()
	err := write(ctx, f.Name, content, &previous)
	if errors.Is(err, remote.ErrPreconditionFailed) {
		return replaceConflictError(f.Name)
	}
	return err
}

// replaceConflictError indicates that Replace failed because the object was changed or removed. Its value is the
// object's URL.
type replaceConflictError string

func (e replaceConflictError) Error() string {
	return string(e) + " was changed or removed by another program, so it was not overwritten; try again"
}

func (replaceConflictError) Is(target error) bool { return target == fs.ErrExist }

func write(ctx context.Context, url string, content *io.SectionReader, previous *remote.File) error {
	s, bucket, key, err := parseObjectURL(url)
	if err != nil {
		return err
	}
	if ctx.Value(sessionKey{}) == nil { // start a session, so that later requests know that the bucket is reachable
		ctx = With(ctx, "", nil)
		defer Release(ctx)
	}
	var retrier remote.Retrier
	err = s.Put(ctx, bucket, key, content, previous, &retrier)
	if retrier.HasRetried() && (errors.Is(err, remote.ErrPreconditionFailed) || remote.IsMissing(err)) {
		// An earlier attempt may have written the object, and completed any multipart upload, even though its
		// response was lost.
		same, compareErr := s.hasContent(ctx, url, content)
		if same || compareErr != nil {
			return compareErr
		}
	}
	if err != nil {
		return remote.MaskNotExist(fmt.Errorf("cannot write %s: %w", url, err))
	}
	return nil
}

// hasContent reports whether the object at url exists and is identical to content.
func (s *objectStore) hasContent(ctx context.Context, url string, content *io.SectionReader) (bool, error) {
	f, err := s.stat(ctx, url)
	if errors.Is(err, fs.ErrNotExist) || err == nil && f.Size != content.Size() {
		return false, nil
	} else if err != nil {
		return false, err
	}
	r, err := OpenSequential(ctx, f)
	if err != nil {
		return false, err
	}
	defer r.Close()
	stored := sha256.New()
	if _, err := io.Copy(stored, r); errors.Is(err, remote.ErrChanged) || remote.IsMissing(err) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	want, err := remote.HashOf(sha256.New(), content)
	return err == nil && remote.EncodeSum(stored) == want, err
}

// Remove deletes an object. It returns nil if the object does not exist.
func Remove(ctx context.Context, url string) error {
	s, bucket, key, err := parseObjectURL(url)
	if err != nil {
		return err
	}
	err = remote.Try(ctx, url, remote.FewTries, func(ctx context.Context) error { return s.Remove(ctx, bucket, key) })
	if err != nil && !remote.IsMissing(err) {
		return remote.MaskNotExist(fmt.Errorf("cannot remove %s: %w", url, err))
	}
	return nil
}
