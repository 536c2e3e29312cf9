// Package hub lists and requests the files of hf:// URLs, on the Hugging Face Hub or a mirror.
//
// A listing replaces a branch by its commit, so a push doesn't change the files (list.go). The Hub limits
// how often a client resolves files, so their links to its CDN are kept (resolve.go).
package hub

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// Hub is the Hugging Face Hub, or a server that HF_ENDPOINT names. Its data sets are
// repositories of git: hf://datasets/user/name@revision/train/0.parquet.
type Hub struct {
	Client *http.Client

	links links
	login login

	mu      sync.Mutex
	limited remote.Refusal // the last answer about a rate limit
	until   time.Time      // when that limit ends
}

// repository is a revision of a data set.
type repository struct{ id, revision string }

// converted is the revision with the Hub's copy in Parquet.
const converted = "refs/convert/parquet"

// hubURL matches the data set, the revision and the path. Two kinds of revision may have
// unescaped slashes.
var hubURL = lazy.Regexp(`(?s)^hf://datasets/([^/@?#]+/[^/@?#]+)(?:@(refs/convert/[\w.-]+|refs/pr/\d+|[^/]*))?(?:/(.*))?$`)

// parseURL returns the data set in a URL, and the path in it.
func parseURL(name string) (r repository, path string, err error) {
	m := hubURL().FindStringSubmatch(name)
	if m == nil {
		return r, "", fmt.Errorf("invalid Hub URL %s: expected hf://datasets/USER/NAME, optionally followed by a path", name)
	}
	r = repository{m[1], cmp.Or(m[2], "main")}
	if plain, err := url.PathUnescape(r.revision); err == nil {
		r.revision = plain
	}
	if r.revision == "~parquet" {
		r.revision = converted
	}
	return r, m[3], nil
}

// api returns the URL that tells something about a path.
func (r repository) api(about, path string) string {
	address := Endpoint() + "/api/datasets/" + r.id + "/" + about + "/" + url.PathEscape(r.revision)
	if path != "" {
		address += "/" + url.PathEscape(path)
	}
	return address
}

// file returns the URL of a file.
func (r repository) file(path string) string {
	return Endpoint() + "/datasets/" + r.id + "/resolve/" + url.PathEscape(r.revision) + "/" + (&url.URL{Path: path}).EscapedPath()
}

const publicHub = "https://huggingface.co"

// Endpoint returns the URL of the Hub or its mirror, without a final slash.
func Endpoint() string { return strings.TrimRight(cmp.Or(os.Getenv("HF_ENDPOINT"), publicHub), "/") }

// isHub reports whether a URL belongs to the Hub, and not to its CDN. A mirror may send its
// clients on to the public Hub.
func isHub(u *url.URL) bool {
	own, err := url.Parse(Endpoint())
	return err == nil && u.Scheme == own.Scheme && u.Host == own.Host || u.Scheme+"://"+u.Host == publicHub
}

// offline returns an error if a variable of the Hub's tools forbids requests.
func offline() error {
	for _, name := range []string{"HF_HUB_OFFLINE", "HF_DATASETS_OFFLINE"} {
		if slices.Contains([]string{"1", "on", "yes", "true"}, strings.ToLower(os.Getenv(name))) {
			return fmt.Errorf("%w; downloads are disabled because %s is set; unset the variable to download the data",
				remote.ErrOffline, name)
		}
	}
	return nil
}

// nextPage matches the link to the next page, which may have other parameters and relations.
var nextPage = lazy.Regexp(`(?i)<([^>]+)>[^<]*;\s*rel\s*=\s*(?:["'](?:[^"']* )?)?next(?:["'\s;,]|$)`)

// ask decodes the answer to a request, and returns the URL of the next page if there is one.
func (h *Hub) ask(ctx context.Context, address string, into any) (next string, err error) {
	err = remote.Try(ctx, "hf://datasets", remote.FewTries, func(ctx context.Context) error {
		resp, err := h.get(ctx, h.Client, address, http.Header{})
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		next = ""
		if link := nextPage().FindStringSubmatch(strings.Join(resp.Header.Values("Link"), ",")); link != nil {
			u, err := resp.Request.URL.Parse(link[1])
			if err != nil {
				return remote.ErrBadRedirect
			}
			next = u.String()
		}
		body, err := io.ReadAll(io.LimitReader(resp.Body, remote.MaxGet))
		if err != nil {
			return remote.BrokeOff(int64(len(body)), resp.ContentLength, err)
		}
		err = json.NewDecoder(bytes.NewReader(body)).Decode(into)
		_, syntax := errors.AsType[*json.SyntaxError](err)
		if _, other := errors.AsType[*json.UnmarshalTypeError](err); syntax || other {
			return &remote.Refusal{Status: http.StatusNotImplemented, Text: "the response is not valid Hugging Face Hub " +
				"JSON; check HF_ENDPOINT"}
		}
		if err != nil {
			return remote.NoListing("HF_ENDPOINT")
		}
		return nil
	})
	return next, err
}

// get sends a request to the Hub or its CDN. Only the Hub gets the token. While its rate limit
// lasts, get repeats the refusal without a request.
func (h *Hub) get(ctx context.Context, c *http.Client, address string, header http.Header) (*http.Response, error) {
	if err := offline(); err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, fmt.Errorf("%s is not a valid URL; check the dataset name and HF_ENDPOINT", redact.Path(address))
	}
	req.Header = header
	if !isHub(req.URL) {
		return remote.Send(c, req, func(*http.Response) string { return " (the Hub's CDN, " + req.URL.Host + ")" })
	}
	h.mu.Lock()
	limited := h.limited
	limited.After = time.Until(h.until)
	h.mu.Unlock()
	if limited.After > 0 {
		return nil, &limited
	}
	token := h.login.token(ctx)
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := remote.Send(c, req, func(resp *http.Response) string { return hubAdvice(resp, token) })
	if r, ok := errors.AsType[*remote.Refusal](err); ok && r.Status == http.StatusTooManyRequests && r.After > 0 {
		h.mu.Lock()
		h.limited, h.until = *r, time.Now().Add(r.After)
		h.mu.Unlock()
	}
	return resp, err
}

// hubAdvice says why the Hub refuses a request, and what to do.
func hubAdvice(resp *http.Response, token string) (text string) {
	if why := resp.Header.Get("X-Error-Message"); why != "" {
		text = ": " + remote.WithoutSecrets(why, token)
	}
	switch status := resp.StatusCode; {
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		text += "; check the dataset name; " +
			"if the dataset is private or gated, or the token has expired, set HF_TOKEN or run hf auth login"
	case status == http.StatusTooManyRequests && token == "":
		text += "; set HF_TOKEN to get a higher rate limit"
	}
	return text
}

// Root returns the start of a URL that names its data set and revision. ok is false for other URLs than the Hub's.
func Root(name string) (root string, ok bool) {
	_, file, err := parseURL(name)
	return strings.TrimSuffix(name, file), err == nil
}
