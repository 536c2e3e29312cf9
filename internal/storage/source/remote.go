package source

import (
	"fmt"
	"net/http"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

const (
	RangeSize = 8 << 20 // maximum bytes per request; larger reads are split

	maxParallelSmallRanges = 16 // concurrent requests per reader when the ranges are small
)

// isRangeResponse reports whether resp contains a byte range rather than the whole file. Some servers, such as
// rclone, send ranges with status 200. In that case, Content-Length must confirm that the body is partial.
func isRangeResponse(resp *http.Response) bool {
	var first, last, size int64
	_, err := fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-%d/%d", &first, &last, &size)
	return resp.StatusCode == http.StatusPartialContent || err == nil && resp.ContentLength == last-first+1 && resp.ContentLength < size
}

// bodyEnd returns the offset in the file at which the body of resp ends. resp must have passed checkResponse.
func bodyEnd(resp *http.Response) int64 {
	if !isRangeResponse(resp) {
		return resp.ContentLength
	}
	var first, last int64
	fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-%d/", &first, &last) // checkResponse has validated the header
	return last + 1
}

// checkResponse returns an error unless the headers of resp describe the bytes [off, end) of the listed version of f, or
// a nonempty prefix of them: HTTP lets a server send less than the requested range.
func (f File) checkResponse(resp *http.Response, off, end int64) error {
	size := resp.ContentLength
	if isRangeResponse(resp) {
		var first, last int64
		if _, err := fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-%d/%d", &first, &last, &size); err != nil ||
			first != off || last < first || last >= min(end, size) {
			return fmt.Errorf("the server sent Content-Range %q, but bytes %d-%d were requested",
				resp.Header.Get("Content-Range"), off, end-1)
		}
	} else if off != 0 || end != f.Size {
		return remote.ErrNoRanges
	}
	return f.checkVersion(size, remote.TagOf(resp.Header))
}

// checkVersion returns an error if the size or version tag reported by the server differs from that of f.
func (f File) checkVersion(size int64, tag string) error {
	if f.indexed != nil {
		return f.checkAgainstIndex(size, tag)
	} else if size != f.Size || tag != f.Tag {
		return fmt.Errorf("%w: it had %d bytes and version tag %q, but the server now reports %d bytes and version tag %q",
			remote.ErrChanged, f.Size, f.Tag, size, tag)
	}
	return nil
}

// toRemote converts f to the type that remote.Server accepts.
func (f File) toRemote() remote.File {
	return remote.File{Name: f.Name, Size: f.Size, Tag: f.Tag, Address: f.address, Commit: f.commit, AcceptsGzip: f.acceptsGzip}
}
