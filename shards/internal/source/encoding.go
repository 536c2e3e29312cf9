package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// Some stores decompress an object with Content-Encoding: gzip unless the client accepts gzip.
// They then send no length, and ignore Range. Other servers compress any file if the client accepts
// gzip, with the same effect. So a request accepts gzip only if the plain answer doesn't fit.

// ErrDecoded marks the error for a file that has its listed tag, but arrives with another size.
// Read the result of Measure instead.
var ErrDecoded = errors.New("the downloaded file does not have the expected size; the server may have decompressed it")

// acceptingGzip returns the file, for requests that ask for the stored bytes of a gzipped object.
func (f File) acceptingGzip() File {
	f.acceptsGzip = true
	return f
}

// sizeOf returns the size of the whole file in a response, or -1 if it is unknown.
func sizeOf(resp *http.Response) int64 {
	if isRange(resp) {
		var first, last, size int64
		_, err := fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-%d/%d", &first, &last, &size)
		if err != nil {
			return -1
		}
		return size
	}
	if resp.ContentLength == 0 && remote.IsGzipped(resp) { // no gzip file is empty
		return -1
	}
	return resp.ContentLength
}

// stat returns f with its size and tag. ask sends a request whose answer has them.
func stat(ctx context.Context, s remote.Server, f File, ask func(context.Context, File) (*http.Response, error)) (File, error) {
	err := remote.Try(ctx, f.Name, remote.FewTries, func(ctx context.Context) error {
		resp, err := ask(ctx, f)
		if err != nil {
			return err
		}
		resp.Body.Close()
		if sizeOf(resp) < 0 {
			resp, err = ask(ctx, f.acceptingGzip())
			if err != nil {
				return err
			}
			resp.Body.Close()
		}
		f.Size, f.Tag = sizeOf(resp), remote.TagOf(resp.Header)
		return nil
	})
	if err != nil {
		return f, fmt.Errorf("%s: %w", f.Name, err)
	}
	if f.Size < 0 {
		return measure(ctx, s, f)
	}
	return f, nil
}

// measure downloads f to find its size and tag.
func measure(ctx context.Context, s remote.Server, f File) (File, error) {
	err := remote.Try(ctx, f.Name, remote.FewTries, func(ctx context.Context) error {
		resp, err := s.Request(ctx, http.MethodGet, f.forRequest(), 0, 0)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		f.Tag = remote.TagOf(resp.Header)
		f.Size = resp.ContentLength
		if f.Size >= 0 {
			return nil
		}
		f.Size, err = io.Copy(io.Discard, remote.Watched(ctx, resp.Body))
		if err != nil {
			return fmt.Errorf("%w after %d bytes: %v", remote.ErrBroken, f.Size, err)
		}
		return nil
	})
	if err != nil {
		return f, fmt.Errorf("%s: %w", f.Name, err)
	}
	return f, nil
}

// Measure returns a file with the size that it has when it arrives. Call it after ErrDecoded.
func Measure(ctx context.Context, f File) (File, error) {
	p, err := backendOf(f.Name)
	if err != nil {
		return f, err
	}
	sent, err := settingsOf(ctx).measured.Get(ctx, fmt.Sprint(f.key()), nil, func() (*File, error) {
		sent, err := measure(ctx, p.(remote.Server), f)
		return &sent, err
	})
	if err != nil {
		return f, failure(ctx, err)
	}
	f.Size = sent.Size
	f.indexed = nil // its index has the stored size
	return f, nil
}

// request is remote.Server.Request, and asks for the stored bytes if the server has decompressed them.
func (r *remoteFile) request(ctx context.Context, method string, off, end int64) (*http.Response, error) {
	if r.gzipped.Load() {
		return r.server.Request(ctx, method, r.file.acceptingGzip().forRequest(), off, end)
	}
	plain, err := r.server.Request(ctx, method, r.file.forRequest(), off, end)
	if err != nil || sizeOf(plain) == r.file.Size {
		return plain, err
	}
	stored, err := r.server.Request(ctx, method, r.file.acceptingGzip().forRequest(), off, end)
	if err != nil {
		plain.Body.Close()
		return nil, err
	}
	if sizeOf(stored) != r.file.Size {
		stored.Body.Close()
		return plain, nil
	}
	plain.Body.Close()
	r.gzipped.Store(true)
	return stored, nil
}

// unsized reports whether a response has a whole file, and doesn't say how long that is.
func unsized(resp *http.Response) bool {
	return !isRange(resp) && resp.ContentLength < 0
}

// fillUnsized downloads an unsized response to whole. Only its end shows whether it is the file.
func (f File) fillUnsized(ctx context.Context, resp *http.Response, whole *fileCopy) error {
	tag := remote.TagOf(resp.Header)
	if strings.TrimPrefix(tag, `W/"`) == f.Tag { // decompressing makes a tag weak
		tag = f.Tag
	}
	err := f.compare(f.Size, tag)
	if err != nil {
		return err
	}
	if whole == nil {
		return remote.ErrNoRanges
	}
	err = whole.download(ctx, resp)
	if errors.Is(err, remote.ErrChanged) && f.Tag != "" && !f.uploaded() {
		return fmt.Errorf("%w: %w", err, ErrDecoded)
	}
	return err
}
