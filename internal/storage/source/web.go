package source

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/web"
)

// webBackend is the backend for plain HTTP and HTTPS servers. It cannot list directories.
type webBackend struct {
	web.Server
	latency latencyTracker
}

func (w *webBackend) find(ctx context.Context, _ *listing, address string) ([]File, error) {
	if err := web.CheckURL(address); err != nil {
		return nil, err
	}
	name := web.Name(address)
	f := File{Name: name, Root: name, address: address}
	f, err := stat(ctx, w, f, func(ctx context.Context, f File) (*http.Response, error) {
		resp, err := w.Request(ctx, http.MethodHead, f.toRemote(), 0, 0)
		if remote.IsRejected(err) && !errors.Is(err, fs.ErrNotExist) {
			// Some servers and signed URLs don't allow HEAD.
			resp, err = w.Request(ctx, http.MethodGet, f.toRemote(), 0, 1)
			if errors.Is(err, remote.ErrChanged) { // a range request for an empty file fails with status 416
				resp, err = w.Request(ctx, http.MethodGet, f.toRemote(), 0, 0)
			}
		}
		return resp, err
	})
	if err != nil {
		return nil, err
	}
	return []File{f}, nil
}

// sibling returns the named file in the same directory as f. It prefers a URL that the user supplied, which may be
// signed separately. Otherwise it tries the query string of f, since some signatures cover a whole directory, and
// finally an unsigned URL.
func (w *webBackend) sibling(ctx context.Context, f File, name string) (File, error) {
	dir, _ := path.Split(f.Name)
	if i := slices.IndexFunc(f.listing.web, func(g File) bool { return g.Name == dir+name }); i >= 0 {
		return f.listing.web[i], nil
	}
	base, query, signed := strings.Cut(f.address, "?")
	base, _ = path.Split(base)
	if signed {
		if g, err := firstFile(w.find(ctx, nil, base+name+"?"+query)); !remote.IsRejected(err) {
			return g, err
		}
	}
	g, err := firstFile(w.find(ctx, nil, base+name))
	if signed && remote.IsRejected(err) { // the server doesn't reveal whether the file exists
		err = remote.NoFilesError(dir + name)
	}
	return g, err
}

func (w *webBackend) open(ctx context.Context, f File) (Reader, error) {
	return openRemote(ctx, w, f, &w.latency), nil
}

var contentHash = lazy.Regexp(`^[0-9a-f]{32,}(-\d+)?$`)

// Version returns a string that distinguishes files with the same name and size but different content. It does not
// change when a URL is signed again.
func (f File) Version() string {
	if f.address == "" || contentHash().MatchString(f.Tag) {
		return f.Tag
	}
	return f.Tag + " " + digest(web.Selectors(f.address)...)
}

func digest(texts ...string) string {
	return fmt.Sprintf("%.16x", sha256.Sum256([]byte(stabletext.Sprintf("%q", texts))))
}
