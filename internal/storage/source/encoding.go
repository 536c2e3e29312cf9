package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Some object stores decompress an object with Content-Encoding: gzip unless the client accepts gzip. They then omit
// the length, and ignore the Range header. Other servers compress every file if the client accepts gzip, with the
// same effect. So a request accepts gzip only if the response to a plain request lacks the expected size.

// ErrDecompressed indicates that a download has the expected version tag but a different size, probably because the
// server decompressed it. To recover, read the File returned by Measure instead.
var ErrDecompressed = errors.New("the downloaded file does not have the expected size; the server may have decompressed it")

// withAcceptGzip returns a copy of f whose requests accept gzip, so that the server sends a gzipped object without
// decompressing it.
func (f File) withAcceptGzip() File {
	f.acceptsGzip = true
	return f
}

// wholeFileSize returns the size of the whole file according to the headers of resp, or -1 if it is unknown.
func wholeFileSize(resp *http.Response) int64 {
	if isRangeResponse(resp) {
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
func stat(ctx context.Context, s remote.Server, f File, send func(context.Context, File) (*http.Response, error)) (File, error) {
	err := remote.Try(ctx, f.Name, remote.FewTries, func(ctx context.Context) error {
		resp, err := send(ctx, f)
		if err != nil {
			return err
		}
		resp.Body.Close()
		if wholeFileSize(resp) < 0 {
			resp, err = send(ctx, f.withAcceptGzip())
			if err != nil {
				return err
			}
			resp.Body.Close()
		}
		f.Size, f.Tag = wholeFileSize(resp), remote.TagOf(resp.Header)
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
		resp, err := s.Request(ctx, http.MethodGet, f.toRemote(), 0, 0)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		f.Tag = remote.TagOf(resp.Header)
		f.Size = resp.ContentLength
		if f.Size >= 0 {
			return nil
		}
		f.Size, err = io.Copy(io.Discard, remote.WatchBody(ctx, resp.Body))
		if err != nil {
			return fmt.Errorf("%w after %d bytes: %v", remote.ErrInterrupted, f.Size, err)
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
	measured, err := sessionOf(ctx).measured.Get(ctx, fmt.Sprint(f.key()), nil, func() (*File, error) {
		measured, err := measure(ctx, p.(remote.Server), f)
		return &measured, err
	})
	if err != nil {
		return f, reportFailure(ctx, f.Name, err)
	}
	f.Size, f.isMeasured = measured.Size, true
	f.indexed = nil // the index records the compressed size, which no longer matches
	return f, nil
}

// request requests the bytes [off, end) of the file, or the whole file if end is 0. If the response reports an
// unexpected file size, the server may have decompressed the object, so request tries again with gzip accepted.
func (r *remoteFile) request(ctx context.Context, method string, off, end int64) (*http.Response, error) {
	if r.isGzipped.Load() {
		return r.server.Request(ctx, method, r.file.withAcceptGzip().toRemote(), off, end)
	}
	plain, err := r.server.Request(ctx, method, r.file.toRemote(), off, end)
	if err != nil || wholeFileSize(plain) == r.file.Size {
		return plain, err
	}
	stored, err := r.server.Request(ctx, method, r.file.withAcceptGzip().toRemote(), off, end)
	if err != nil {
		plain.Body.Close()
		return nil, err
	}
	if wholeFileSize(stored) != r.file.Size {
		stored.Body.Close()
		return plain, nil
	}
	plain.Body.Close()
	r.isGzipped.Store(true)
	return stored, nil
}

// hasUnknownLength reports whether resp is a whole-file response without a Content-Length.
func hasUnknownLength(resp *http.Response) bool {
	return !isRangeResponse(resp) && resp.ContentLength < 0
}

// downloadUnknownLength saves a whole-file response without a Content-Length to dst, because its size can only be
// verified at the end of the body. If dst is nil, it returns remote.ErrNoRanges.
func (f File) downloadUnknownLength(ctx context.Context, resp *http.Response, dst *fileCopy) error {
	tag := remote.TagOf(resp.Header)
	if strings.TrimPrefix(tag, `W/"`) == f.Tag { // servers mark the ETag as weak when they decompress
		tag = f.Tag
	}
	err := f.checkVersion(f.Size, tag)
	if err != nil {
		return err
	}
	if dst == nil {
		return remote.ErrNoRanges
	}
	err = dst.download(ctx, resp)
	if errors.Is(err, remote.ErrChanged) && f.Tag != "" && !f.wasUploaded() {
		return fmt.Errorf("%w: %w", err, ErrDecompressed)
	}
	return err
}
