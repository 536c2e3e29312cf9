package hub

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

const (
	maxInlineSize     = 10 << 20  // the Hub serves files up to this size directly, without its CDN
	maxLinkCacheBytes = 128 << 20 // memory limit of the link cache
)

// link holds the download URL that the Hub returned for a file, or the content itself for a small file. Links are
// cached because the Hub rate-limits these lookups, but not downloads from its CDN.
type link struct {
	address string // a signed CDN URL, or the URL of a mirror that serves large files directly
	content []byte // the file's content, if address is ""
}

// linkCache is a size-limited cache of recently resolved download links.
type linkCache struct {
	remote.Memo[link]

	mu    sync.Mutex
	order []string       // cache keys, oldest first
	sizes map[string]int // memory used by each entry, in bytes
	bytes int
}

// recordAndEvict records the memory used by the new link l, and evicts the oldest links while the cache is over its
// size limit.
func (s *linkCache) recordAndEvict(key string, l *link) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sizes == nil {
		s.sizes = map[string]int{}
	}
	if s.sizes[key] == 0 {
		s.order = append(s.order, key)
	}
	size := len(key) + len(l.address) + len(l.content)
	s.bytes += size - s.sizes[key]
	s.sizes[key] = size
	for s.bytes > maxLinkCacheBytes {
		s.Forget(s.order[0])
		s.bytes -= s.sizes[s.order[0]]
		delete(s.sizes, s.order[0])
		s.order = s.order[1:]
	}
}

// Request implements [remote.Server].
func (h *Hub) Request(ctx context.Context, method string, f remote.File, off, end int64) (*http.Response, error) {
	if method == http.MethodHead { // the listing already provides everything that HEAD would return
		return &http.Response{StatusCode: http.StatusOK, Header: headerFromListing(f), ContentLength: f.Size, Body: http.NoBody}, nil
	}
	l, err := h.getLink(ctx, f, nil)
	if err != nil {
		return nil, err
	}
	resp, err := h.read(ctx, l, f, off, end)
	if remote.IsRejected(err) { // the signature may have expired
		if l, err = h.getLink(ctx, f, l); err == nil {
			resp, err = h.read(ctx, l, f, off, end)
		}
	}
	return resp, err
}

// getLink returns the download link for f. It asks the Hub only if no link is cached, or if the cached link is the
// one passed as stale.
func (h *Hub) getLink(ctx context.Context, f remote.File, stale *link) (*link, error) {
	r, path, err := parseURL(f.Name)
	if err != nil {
		return nil, err
	}
	r.revision = f.Commit
	key := r.fileURL(path) + " " + f.Tag
	return h.links.Get(ctx, key, stale, func() (*link, error) {
		l, err := h.resolve(ctx, f, r.fileURL(path))
		if err == nil {
			h.links.recordAndEvict(key, l)
		}
		return l, err
	})
}

// resolve obtains the download link for f by following redirects from address until one leaves the Hub. It sends no
// Range header, because the link's signature would then be valid only for that range.
func (h *Hub) resolve(ctx context.Context, f remote.File, address string) (*link, error) {
	client := *h.Client
	var cdnLink *link
	client.CheckRedirect = func(req *http.Request, via []*http.Request) error {
		if err := checkETag(f, req.Response.Header.Get("X-Linked-Etag")); err != nil {
			return err
		}
		if !isHub(req.URL) {
			cdnLink = &link{address: req.URL.String()}
			return http.ErrUseLastResponse
		}
		return remote.CheckRedirect(req, via)
	}
	resp, err := h.get(ctx, &client, address, remote.HeaderFor(f, 0, 0))
	if cdnLink != nil { // err only reports the redirect's status code
		return cdnLink, nil
	} else if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if err := checkETag(f, hubTag(resp)); err != nil {
		return nil, err
	}
	directLink := &link{address: resp.Request.URL.String()}
	if f.Size > maxInlineSize {
		return directLink, nil
	}
	content, err := io.ReadAll(io.LimitReader(resp.Body, f.Size+1))
	if err != nil {
		return directLink, nil // fall back to range requests, which can resume an interrupted download
	} else if int64(len(content)) != f.Size {
		return nil, fmt.Errorf("%w: the downloaded file does not have the expected size of %d bytes",
			remote.ErrChanged, f.Size)
	}
	if sum := remote.ChecksumOf(headerFromListing(f)); sum != nil {
		sum.Write(content)
		err = sum.Check()
	}
	return &link{content: content}, err
}

// read returns a response with the bytes [off, end) of f, or the whole file if end is 0, using the download link l.
func (h *Hub) read(ctx context.Context, l *link, f remote.File, off, end int64) (*http.Response, error) {
	header := headerFromListing(f)
	if l.address == "" {
		end = cmp.Or(end, f.Size)
		header.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", off, end-1, f.Size))
		return &http.Response{StatusCode: http.StatusPartialContent, Header: header, Body: io.NopCloser(bytes.NewReader(l.content[off:end]))}, nil
	}
	resp, err := h.get(ctx, h.Client, l.address, remote.HeaderFor(f, off, end))
	if err != nil {
		return nil, err
	}
	if err := checkETag(f, hubTag(resp)); err != nil {
		resp.Body.Close()
		return nil, err
	}
	header.Set("Content-Range", resp.Header.Get("Content-Range"))
	resp.Header = header
	if resp.ContentLength < 0 {
		resp.ContentLength = f.Size
	}
	return resp, nil
}

// hubTag returns the file hash that the Hub reports in resp, or "" if resp came from a CDN, whose ETags are
// unrelated. It also checks the URL path, because a CDN may share a host with a mirror.
func hubTag(resp *http.Response) string {
	if u := resp.Request.URL; !isHub(u) || !strings.Contains(u.Path, "/resolve") {
		return ""
	}
	return cmp.Or(resp.Header.Get("X-Linked-Etag"), resp.Header.Get("ETag"))
}

// checkETag returns an error if tag differs from f.Tag but has the same length, and so is the same kind of hash. This
// happens after a push if a mirror does not report commit hashes.
func checkETag(f remote.File, tag string) error {
	tag = strings.Trim(strings.TrimPrefix(tag, "W/"), `"`)
	if len(tag) == len(f.Tag) && tag != f.Tag {
		return fmt.Errorf("%w: expected ETag %q, but got %q", remote.ErrChanged, f.Tag, tag)
	}
	return nil
}

// headerFromListing builds response headers with the ETag of f and, if that is a SHA-256 hash, its checksum.
func headerFromListing(f remote.File) http.Header {
	h := http.Header{"Etag": {f.Tag}}
	if sum, err := hex.DecodeString(f.Tag); err == nil && len(sum) == 32 {
		h.Set("X-Amz-Checksum-Sha256", base64.StdEncoding.EncodeToString(sum))
	}
	return h
}
