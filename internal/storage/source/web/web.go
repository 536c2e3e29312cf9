// Package web downloads files from http:// and https:// URLs. Because these URLs may be signed, it also separates a
// file's name from the secrets in its URL (signed.go).
package web

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Server implements [remote.Server] for http:// and https:// URLs.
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

// CheckURL returns an error, with advice, unless address is a valid URL for a single file.
func CheckURL(address string) error {
	name := Name(address)
	u, err := url.Parse(address)
	if err != nil { // omit err, which may quote the password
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
