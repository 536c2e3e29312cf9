package source

import (
	"fmt"
	"net/http"

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

const (
	RangeSize = 8 << 20 // bytes; larger reads are several requests

	smallParallel = 16 // the same for small requests
)

// isRange reports whether a response has a range of a file. Some servers, such as rclone's, send one with the status 200.
// Its length must then confirm that it isn't the whole file.
func isRange(resp *http.Response) bool {
	var first, last, size int64
	_, err := fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-%d/%d", &first, &last, &size)
	return resp.StatusCode == http.StatusPartialContent || err == nil && resp.ContentLength == last-first+1 && resp.ContentLength < size
}

// check returns an error if a response isn't the bytes of f from off to end.
func (f File) check(resp *http.Response, off, end int64) error {
	size := resp.ContentLength
	if isRange(resp) {
		var first, last int64
		if _, err := fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-%d/%d", &first, &last, &size); err != nil || first != off || last != min(end, size)-1 {
			return fmt.Errorf("the server sent Content-Range %q, but bytes %d-%d were requested",
				resp.Header.Get("Content-Range"), off, end-1)
		}
	} else if off != 0 || end != f.Size {
		return remote.ErrNoRanges
	}
	return f.compare(size, remote.TagOf(resp.Header))
}

// compare returns an error if f has another size or tag than a server says.
func (f File) compare(size int64, tag string) error {
	if f.indexed != nil {
		return f.checkIndexed(size, tag)
	} else if size != f.Size || tag != f.Tag {
		return fmt.Errorf("%w: it had %d bytes and version tag %q, but the server now reports %d bytes and version tag %q",
			remote.ErrChanged, f.Size, f.Tag, size, tag)
	}
	return nil
}

// forRequest returns the file as a server takes it.
func (f File) forRequest() remote.File {
	return remote.File{Name: f.Name, Size: f.Size, Tag: f.Tag, Address: f.address, Commit: f.commit, AcceptsGzip: f.acceptsGzip}
}
