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

// Some object stores decompress an object with Content-Encoding: gzip unless the client accepts gzip. They then omit
// the length, and ignore the Range header. Other servers compress every file if the client accepts gzip, with the
// same effect. So a request accepts gzip only if the response to a plain request lacks the expected size.

// ErrDecompressed indicates that a download has the expected version tag but a different size, probably because the
// server decompressed it. To recover, read the File returned by Measure instead.
var ErrDecoded = errors.New("the downloaded file does not have the expected size; the server may have decompressed it")

// withAcceptGzip returns a copy of f whose requests accept gzip, so that the server sends a gzipped object without
// decompressing it.
func (f File) acceptingGzip() File {
	f.acceptsGzip = true
	return f
}

// totalSize returns the size of the whole file according to the headers of resp, or -1 if it is unknown.
func sizeOf(resp *http.Response) int64 {
	if isRange(resp) {
		var first, last, size int64
		_, err := fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-%d/%d", &first, &last, &size)
		if err != nil {
			return -1
		}
		return size
	}
	if resp.ContentLength == 0 && remote.IsGzipped(resp) { // a gzip stream is never empty
		return -1
	}
	return resp.ContentLength
}

// stat returns f with its size and version tag filled in from the headers of the response to send. If the server does
// not report a size, stat downloads the file to measure it.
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

// measure returns f with its size and version tag filled in from a GET request. If the response has no
// Content-Length, it downloads the body and counts the bytes.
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

// Measure returns f with Size set to the number of bytes that the server actually sends. Call it after a read fails
// with ErrDecompressed.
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
	f.indexed = nil // the index records the compressed size, which no longer matches
	return f, nil
}

// request requests the bytes [off, end) of the file, or the whole file if end is 0. If the response reports an
// unexpected file size, the server may have decompressed the object, so request tries again with gzip accepted.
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

// hasUnknownLength reports whether resp is a whole-file response without a Content-Length.
func unsized(resp *http.Response) bool {
	return !isRange(resp) && resp.ContentLength < 0
}

// downloadUnknownLength saves a whole-file response without a Content-Length to dst, because its size can only be
// verified at the end of the body. If dst is nil, it returns remote.ErrNoRanges.
func (f File) fillUnsized(ctx context.Context, resp *http.Response, whole *fileCopy) error {
	tag := remote.TagOf(resp.Header)
	if strings.TrimPrefix(tag, `W/"`) == f.Tag { // servers mark the ETag as weak when they decompress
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
