// Package hub lists and downloads the files at hf:// URLs, from the Hugging Face Hub or a mirror.
//
// A listing pins a branch to its current commit, so that a later push doesn't affect the files being read (list.go).
// To "resolve" a file is to ask the Hub for its download link, which usually points to a CDN. The Hub rate-limits
// these requests, so the links are cached (resolve.go).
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
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Hub is a client for the Hugging Face Hub, or for the server set in HF_ENDPOINT. Datasets are Git repositories, with
// file URLs such as hf://datasets/user/name@revision/train/0.parquet.
type Hub struct {
	Client *http.Client

	links  linkCache
	tokens tokenSource

	mu           sync.Mutex
	rateLimitErr remote.StatusError // the most recent rate limit response
	rateLimitEnd time.Time          // when that rate limit expires
}

// repository identifies a dataset repository on the Hub at a specific revision.
type repository struct{ id, revision string }

// parquetRevision is the Git ref under which the Hub publishes its Parquet conversion of a dataset.
const parquetRevision = "refs/convert/parquet"

// hubURL captures the dataset ID, revision and path of an hf:// URL. Only the revisions refs/convert/* and refs/pr/*
// may contain unescaped slashes.
var hubURL = lazy.Regexp(`(?s)^hf://datasets/([^/@?#]+/[^/@?#]+)(?:@(refs/convert/[\w.-]+|refs/pr/\d+|[^/]*))?(?:/(.*))?$`)

// parseURL splits an hf:// URL into a repository and a path within that repository.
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
		r.revision = parquetRevision
	}
	return r, m[3], nil
}

// apiURL returns the URL of a Hub API resource, such as "tree" or "revision", for a path in the repository.
func (r repository) apiURL(resource, path string) string {
	address := Endpoint() + "/api/datasets/" + r.id + "/" + resource + "/" + url.PathEscape(r.revision)
	if path != "" {
		address += "/" + url.PathEscape(path)
	}
	return address
}

// fileURL returns the download URL of the file at path in the repository.
func (r repository) fileURL(path string) string {
	return Endpoint() + "/datasets/" + r.id + "/resolve/" + url.PathEscape(r.revision) + "/" + (&url.URL{Path: path}).EscapedPath()
}

const publicHub = "https://huggingface.co"

// Endpoint returns the base URL of the Hub or its mirror, without a trailing slash.
func Endpoint() string { return strings.TrimRight(cmp.Or(os.Getenv("HF_ENDPOINT"), publicHub), "/") }

// isHub reports whether u points to the Hub itself rather than to its CDN. It accepts both the configured endpoint
// and the public Hub, because a mirror may redirect there.
func isHub(u *url.URL) bool {
	endpoint, err := url.Parse(Endpoint())
	return err == nil && u.Scheme == endpoint.Scheme && u.Host == endpoint.Host || u.Scheme+"://"+u.Host == publicHub
}

// isEnabled reports whether an environment variable has a value that Hugging Face's tools treat as true.
func isEnabled(variable string) bool {
	return slices.Contains([]string{"1", "on", "yes", "true"}, strings.ToLower(os.Getenv(variable)))
}

// checkOnline returns an error if HF_HUB_OFFLINE or HF_DATASETS_OFFLINE disables network access.
func checkOnline() error {
	for _, name := range []string{"HF_HUB_OFFLINE", "HF_DATASETS_OFFLINE"} {
		if isEnabled(name) {
			return fmt.Errorf("%w; downloads are disabled because %s is set; unset the variable to download the data",
				remote.ErrOffline, name)
		}
	}
	return nil
}

// nextPagePattern captures the URL with rel="next" in a Link header, even if the link has additional parameters or
// relations.
var nextPagePattern = lazy.Regexp(`(?i)<([^>]+)>[^<]*;\s*rel\s*=\s*(?:["'](?:[^"']* )?)?next(?:["'\s;,]|$)`)

// getJSON fetches address with retries, and decodes the JSON response into dst. It returns the URL of the next page,
// or "" if there is none.
func (h *Hub) getJSON(ctx context.Context, address string, dst any) (next string, err error) {
	err = remote.Try(ctx, "hf://datasets", remote.FewTries, func(ctx context.Context) error {
		resp, err := h.get(ctx, h.Client, address, http.Header{})
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		next = ""
		if link := nextPagePattern().FindStringSubmatch(strings.Join(resp.Header.Values("Link"), ",")); link != nil {
			u, err := resp.Request.URL.Parse(link[1])
			if err != nil {
				return remote.ErrBadRedirect
			}
			next = u.String()
		}
		body, err := io.ReadAll(io.LimitReader(resp.Body, remote.MaxBodySize))
		if err != nil {
			return remote.InterruptedError(int64(len(body)), resp.ContentLength, err)
		}
		err = json.NewDecoder(bytes.NewReader(body)).Decode(dst)
		_, isSyntaxError := errors.AsType[*json.SyntaxError](err)
		if _, isTypeError := errors.AsType[*json.UnmarshalTypeError](err); isSyntaxError || isTypeError {
			return &remote.StatusError{Status: http.StatusNotImplemented, Text: "the response is not valid Hugging Face Hub " +
				"JSON; check HF_ENDPOINT"}
		}
		if err != nil {
			return remote.InvalidListingError("HF_ENDPOINT")
		}
		return nil
	})
	return next, err
}

// get sends a GET request to the Hub or its CDN. The access token is sent only to the Hub. While the Hub's rate limit
// is in effect, get returns the last rate limit error without contacting the Hub.
func (h *Hub) get(ctx context.Context, c *http.Client, address string, header http.Header) (*http.Response, error) {
	if err := checkOnline(); err != nil {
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
	limited := h.rateLimitErr
	limited.After = time.Until(h.rateLimitEnd)
	h.mu.Unlock()
	if limited.After > 0 {
		return nil, &limited
	}
	token := h.tokens.token(ctx)
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := remote.Send(c, req, func(resp *http.Response) string { return hubAdvice(resp, token) })
	if r, ok := errors.AsType[*remote.StatusError](err); ok && r.Status == http.StatusTooManyRequests && r.After > 0 {
		h.mu.Lock()
		h.rateLimitErr, h.rateLimitEnd = *r, time.Now().Add(r.After)
		h.mu.Unlock()
	}
	return resp, err
}

// hubAdvice returns a suffix for the error message of a failed request: the Hub's explanation, with token redacted,
// and a suggested fix.
func hubAdvice(resp *http.Response, token string) (text string) {
	if why := resp.Header.Get("X-Error-Message"); why != "" {
		text = ": " + remote.RedactSecrets(why, token)
	}
	status := resp.StatusCode
	isDenied := status == http.StatusUnauthorized || status == http.StatusForbidden
	tokenWouldHelp := isDenied || status == http.StatusTooManyRequests
	switch {
	case tokenWouldHelp && isEnabled(disableTokenVariable):
		text += "; no token was sent, because " + disableTokenVariable + " is set; to read a private or gated dataset, " +
			"or to get a higher rate limit, unset that variable, and set HF_TOKEN or run hf auth login"
	case isDenied:
		text += "; check the dataset name; " +
			"if the dataset is private or gated, or the token has expired, set HF_TOKEN or run hf auth login"
	case status == http.StatusTooManyRequests && token == "":
		text += "; set HF_TOKEN to get a higher rate limit"
	}
	return text
}

// Root returns the prefix of an hf:// URL that identifies the dataset and revision. ok is false if name is not a Hub
// URL.
func Root(name string) (root string, ok bool) {
	_, file, err := parseURL(name)
	return strings.TrimSuffix(name, file), err == nil
}
