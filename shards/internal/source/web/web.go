// Package web requests the files of http:// and https:// URLs. Such a URL may be signed, so the package
// also separates the name of a file from its secrets (signed.go).
package web

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// Server is the [remote.Server] of all http:// and https:// URLs.
type Server struct{ Client *http.Client }

// IsURL reports whether a name begins with http:// or https://.
func IsURL(name string) bool {
	return strings.HasPrefix(name, "http://") || strings.HasPrefix(name, "https://")
}

// Request implements [remote.Server].
func (w *Server) Request(ctx context.Context, method string, f remote.File, off, end int64) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, f.Address, nil)
	if err != nil {
		return nil, err
	}
	req.Header = remote.HeaderFor(f, off, end)
	return remote.Send(w.Client, req, func(resp *http.Response) string {
		switch resp.StatusCode {
		case http.StatusUnauthorized, http.StatusForbidden:
			if req.URL.RawQuery != "" {
				return ": the signature may have expired; sign the URL again"
			}
			return "; use a signed URL, or download the file and read the local copy"
		case http.StatusNotFound:
			return "; check the URL"
		}
		return ""
	})
}

// CheckURL returns an error, with advice, unless address can be the URL of one file.
func CheckURL(address string) error {
	name := Name(address)
	u, err := url.Parse(address)
	if err != nil { // it may quote the password
		return fmt.Errorf("%s is not a valid URL; check the port, and escape special characters, "+
			"such as %%2F for / and %%25 for %%", name)
	} else if u.Host == "" {
		return fmt.Errorf("%s is not a valid URL: the host is missing", name)
	} else if strings.HasSuffix(u.Path, "/") || u.Path == "" || strings.Contains(u.Path, "*") {
		return fmt.Errorf("%s: cannot list files on a web server; "+
			"specify them explicitly, as in https://host/train-{000..099}.tar", name)
	}
	return nil
}
