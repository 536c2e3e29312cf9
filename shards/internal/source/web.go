package source

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
)

// web is all servers of HTTP. They don't list their files.
type web struct {
	client  *http.Client
	latency latency
}

func isWeb(name string) bool {
	return strings.HasPrefix(name, "http://") || strings.HasPrefix(name, "https://")
}

func (w *web) find(ctx context.Context, _ *listing, address string) ([]File, error) {
	name := webName(address)
	u, err := url.Parse(address)
	if err != nil { // it may quote the password
		return nil, fmt.Errorf("%s is not a URL: check its port, and escape special characters, as in %%2F for / and %%25 for %%", name)
	} else if u.Host == "" {
		return nil, fmt.Errorf("%s is not a URL: it has no host", name)
	} else if strings.HasSuffix(u.Path, "/") || u.Path == "" || strings.Contains(u.Path, "*") {
		return nil, fmt.Errorf("%s: a web server doesn't list its files: name them, as in https://host/train-{000..099}.tar", name)
	}
	f := File{Name: name, Root: name, address: address}
	f, err = stat(ctx, w, f, func(ctx context.Context, f File) (*http.Response, error) {
		resp, err := w.request(ctx, http.MethodHead, f, 0, 0)
		if rejected(err) && !errors.Is(err, fs.ErrNotExist) {
			// Some servers, and URLs that are signed, allow no HEAD.
			resp, err = w.request(ctx, http.MethodGet, f, 0, 1)
			if errors.Is(err, errChanged) { // an empty file has no ranges
				resp, err = w.request(ctx, http.MethodGet, f, 0, 0)
			}
		}
		return resp, err
	})
	if err != nil {
		return nil, err
	}
	return []File{f}, nil
}

// beside prefers a URL that the user has given, which has its own signature. Then it tries the
// query of f, since some signatures are valid for a whole directory, and then none.
func (w *web) beside(ctx context.Context, f File, name string) (File, error) {
	dir, _ := path.Split(f.Name)
	if i := slices.IndexFunc(f.listing.web, func(g File) bool { return g.Name == dir+name }); i >= 0 {
		return f.listing.web[i], nil
	}
	base, query, signed := strings.Cut(f.address, "?")
	base, _ = path.Split(base)
	if signed {
		if g, err := only(w.find(ctx, nil, base+name+"?"+query)); !rejected(err) {
			return g, err
		}
	}
	g, err := only(w.find(ctx, nil, base+name))
	if signed && rejected(err) { // the server doesn't say whether it exists
		err = none(dir + name)
	}
	return g, err
}

func (w *web) request(ctx context.Context, method string, f File, off, end int64) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, f.address, nil)
	if err != nil {
		return nil, err
	}
	req.Header = headerFor(f, off, end)
	return send(w.client, req, func(resp *http.Response) string {
		switch resp.StatusCode {
		case http.StatusUnauthorized, http.StatusForbidden:
			if req.URL.RawQuery != "" {
				return ": the signature may have expired: sign the URL again"
			}
			return ": sign the URL, or download the file and read the copy"
		case http.StatusNotFound:
			return ": check the URL"
		}
		return ""
	})
}

func (w *web) open(ctx context.Context, f File) (Reader, error) {
	return openRemote(ctx, w, f, &w.latency), nil
}
