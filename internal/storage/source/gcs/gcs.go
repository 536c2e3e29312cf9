//go:build !nocloud

// Package gcs implements [remote.Store] for gs:// URLs, using the Google Cloud Storage JSON API. It gets credentials
// from a file, or from the metadata server that runs on Google Cloud machines.
package gcs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/web"
)

// gcsStore implements remote.Store for Google Cloud Storage. It uses an object's generation number as its version
// tag, because listings and downloads may report different ETags.
type gcsStore struct {
	client *http.Client
	tokens tokenCache
	payers sync.Map // maps each bucket that has demanded payment to the quota project of the credentials
}

// New returns a store that sends its requests with client.
func New(client *http.Client) remote.Store {
	return &gcsStore{client: client, tokens: tokenCache{client: client}}
}

// Endpoint is the base URL of Google Cloud Storage. Tests replace it.
var Endpoint = "https://storage.googleapis.com"

// emulatorURL returns the URL configured in STORAGE_EMULATOR_HOST, or "" if that is unset. Credentials are never sent
// to an emulator.
func emulatorURL() string {
	host := strings.TrimSuffix(strings.TrimRight(os.Getenv("STORAGE_EMULATOR_HOST"), "/"), "/storage/v1")
	if host != "" && !strings.Contains(host, "://") {
		return "http://" + host
	}
	return host
}

func (*gcsStore) Identity() string { return redact.Path(emulatorURL()) }

// gcsURL returns the JSON API URL of an object, or of the bucket's object collection if key is "". api is the path
// prefix, such as "/storage/v1".
func gcsURL(api, bucket, key string, query url.Values) string {
	escape := func(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }
	address := cmp.Or(emulatorURL(), Endpoint) + api + "/b/" + escape(bucket) + "/o"
	if key != "" {
		address += "/" + escape(key)
	}
	return address + "?" + query.Encode()
}

// gcsCall is a request to the JSON API.
type gcsCall struct {
	method, api string // api is the URL path prefix; "" means "/storage/v1"
	bucket, key string // an empty key addresses the bucket's object collection
	query       url.Values
	header      http.Header
	body        string
}

// call sends a request, and bills it to the configured project. The credentials' quota project is used only for
// Requester Pays buckets, because naming a project requires a permission that other buckets don't need.
func (g *gcsStore) call(ctx context.Context, c gcsCall) (*http.Response, error) {
	stored, _ := g.payers.Load(c.bucket)
	payer, _ := stored.(string)
	payer = cmp.Or(os.Getenv("GOOGLE_CLOUD_QUOTA_PROJECT"), payer)
	resp, err := g.send(ctx, c, payer)
	if r, refused := errors.AsType[*remote.StatusError](err); !refused || r.Code != codeRequesterPays || payer != "" {
		return resp, err
	}
	if payer = quotaProjectOfCredentials(); payer == "" {
		return nil, err
	}
	g.payers.Store(c.bucket, payer)
	return g.send(ctx, c, payer)
}

// codeRequesterPays is the StatusError.Code for a request that names no project, although the bucket requires one.
const codeRequesterPays = "UserProjectMissing"

// send authenticates and sends a request. It is billed to the project payer, unless that is "".
func (g *gcsStore) send(ctx context.Context, c gcsCall, payer string) (*http.Response, error) {
	if payer != "" {
		c.query.Set("userProject", payer)
	}
	address := gcsURL(cmp.Or(c.api, "/storage/v1"), c.bucket, c.key, c.query)
	req, err := http.NewRequestWithContext(ctx, c.method, address, strings.NewReader(c.body))
	if err != nil || req.URL.Host == "" || !web.IsURL(address) {
		return nil, &remote.StatusError{Text: "STORAGE_EMULATOR_HOST is malformed: expected host:port or http://host:port"}
	}
	if c.header != nil {
		req.Header = c.header
	}
	var login *loginAttempt
	if emulatorURL() == "" {
		if login, err = g.tokens.get(ctx); err != nil {
			return nil, err
		}
	}
	token := login.accessToken()
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	return remote.Exchange(g.client, req, func(r *remote.StatusError, _ http.Header, body []byte) {
		message := annotateError(r, c.method, body, token)
		switch {
		case r.Status == http.StatusNotFound && (c.key == "" || strings.Contains(message, "bucket does not exist")):
			r.NoBucket = true
			r.Text = "no such bucket: " + c.bucket + "; check the bucket name, and STORAGE_EMULATOR_HOST if it is set"
		case login == nil:
		case token == "" && errors.Is(r, fs.ErrPermission):
			r.Renew = g.tokens.invalidate(login)
			r.Text = "access denied: no credentials found; " + adviceGoogleLogin + ": " + login.failureReason()
		case r.Status == http.StatusUnauthorized:
			r.Renew = g.tokens.invalidate(login)
			r.Text = "the credentials may have expired; " + adviceGoogleLogin + ": " + r.Text
		}
	})
}

// annotateError adds the error code and message from a response body to r, along with advice for the user. It returns
// the server's message, with secret redacted.
func annotateError(r *remote.StatusError, method string, body []byte, secret string) string {
	var answer struct {
		Error struct {
			Message string
			Errors  []struct{ Reason string }
		}
	}
	if json.Unmarshal(body, &answer) != nil && !strings.Contains(string(body), "<") { // download errors are plain text
		answer.Error.Message = string(body)
	}
	if len(answer.Error.Errors) > 0 {
		r.Code = answer.Error.Errors[0].Reason
	}
	message := fmt.Sprintf("%.500s", strings.Join(strings.Fields(remote.RedactSecrets(answer.Error.Message, secret)), " "))
	if message != "" && message != http.StatusText(r.Status) {
		r.Text += ": " + message
	}
	verb := cmp.Or(map[string]string{http.MethodGet: "read", http.MethodDelete: "delete"}[method], "write")
	switch {
	case strings.Contains(strings.ToLower(message), "requester pays"):
		r.Code = codeRequesterPays
		r.Text = "set GOOGLE_CLOUD_QUOTA_PROJECT to the project that pays for the requests: " + r.Text
	case r.Status == http.StatusInsufficientStorage, r.Code == "quotaExceeded" && verb == "write":
		r.Text = remote.AdviceFull + r.Text
	case r.Code == "rateLimitExceeded", r.Code == "userRateLimitExceeded":
		r.Again = true
	case r.Status == http.StatusForbidden:
		r.Text = remote.AdviceDenied(verb) + r.Text
	}
	return message
}

// gcsObject is the metadata of an object.
type gcsObject struct {
	Name       string `json:"name"`
	Size       int64  `json:"size,string"`
	Generation string `json:"generation"`
	CRC32C     string `json:"crc32c"`
}

// readJSON decodes the JSON body of resp into dst, and closes the body.
func readJSON(ctx context.Context, resp *http.Response, dst any) error {
	body, err := remote.ReadBody(ctx, resp)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(body, dst); err != nil {
		return fmt.Errorf("invalid response from Google Cloud Storage: %v", err)
	}
	return nil
}

func (g *gcsStore) Request(ctx context.Context, method string, f remote.File, off, end int64) (*http.Response, error) {
	bucket, key := remote.SplitURL(f.Name)
	if method == http.MethodHead {
		return g.head(ctx, bucket, key)
	}
	query := url.Values{"alt": {"media"}}
	resp, err := g.call(ctx, gcsCall{method: http.MethodGet, bucket: bucket, key: key, query: query, header: remote.HeaderFor(f, off, end)})
	if err != nil {
		return nil, err
	}
	h := resp.Header
	h.Set("ETag", h.Get("X-Goog-Generation"))
	if h.Get("X-Goog-Stored-Content-Encoding") == "gzip" && !remote.IsGzipped(resp) {
		return resp, nil // the checksum is for the compressed object
	}
	for sum := range strings.SplitSeq(strings.Join(h.Values("X-Goog-Hash"), ","), ",") {
		if crc, ok := strings.CutPrefix(strings.TrimSpace(sum), "crc32c="); ok {
			h.Set(remote.HeaderCRC32C, crc)
		}
	}
	return resp, nil
}

// head emulates a HEAD request, which the JSON API does not support, by fetching the object's metadata.
func (g *gcsStore) head(ctx context.Context, bucket, key string) (*http.Response, error) {
	query := url.Values{"fields": {"size,generation,crc32c"}}
	resp, err := g.call(ctx, gcsCall{method: http.MethodGet, bucket: bucket, key: key, query: query})
	if err != nil {
		return nil, err
	}
	var o gcsObject
	if err := readJSON(ctx, resp, &o); err != nil {
		return nil, err
	}
	if o == (gcsObject{}) { // don't mistake missing metadata for an empty file
		return nil, errors.New("invalid response from Google Cloud Storage: the object metadata is missing")
	}
	header := http.Header{"Etag": {o.Generation}, remote.HeaderCRC32C: {o.CRC32C}}
	return &http.Response{StatusCode: http.StatusOK, Header: header, ContentLength: o.Size, Body: http.NoBody}, nil
}

func (g *gcsStore) Page(ctx context.Context, bucket, prefix, delimiter, token string) (remote.Page, error) {
	query := url.Values{"prefix": {prefix}, "fields": {"items(name,size,generation),prefixes,nextPageToken"}}
	if delimiter != "" {
		query.Set("delimiter", delimiter)
	}
	if token != "" {
		query.Set("pageToken", token)
	}
	resp, err := g.call(ctx, gcsCall{method: http.MethodGet, bucket: bucket, query: query})
	if err != nil {
		return remote.Page{}, err
	}
	body, err := remote.ReadBody(ctx, resp)
	if err != nil {
		return remote.Page{}, err
	}
	return parseGCSListing(body)
}

func parseGCSListing(body []byte) (remote.Page, error) {
	var answer struct {
		Kind  string
		Items []struct {
			gcsObject
			Size *int64 `json:"size,string"`
		}
		Prefixes      []string
		NextPageToken string
	}
	var members map[string]json.RawMessage
	malformed := json.Unmarshal(body, &answer) != nil || json.Unmarshal(body, &members) != nil || members == nil
	has := func(name string) bool { return members[name] != nil }
	// Google omits empty fields, so {} is a valid empty listing.
	known := len(members) == 0 || answer.Kind == "storage#objects" || has("items") || has("prefixes") || has("nextPageToken")
	if malformed || !known || has("error") {
		return remote.Page{}, remote.InvalidListingError("STORAGE_EMULATOR_HOST")
	}
	found := remote.Page{Dirs: answer.Prefixes, Next: answer.NextPageToken}
	for _, o := range answer.Items {
		if o.Name == "" || o.Size == nil || *o.Size < 0 {
			return remote.Page{}, remote.InvalidListingError("STORAGE_EMULATOR_HOST")
		}
		found.Objects = append(found.Objects, remote.Object{Key: o.Name, Size: *o.Size, Tag: o.Generation})
	}
	return found, nil
}

func (g *gcsStore) Remove(ctx context.Context, bucket, key string) error {
	resp, err := g.call(ctx, gcsCall{method: http.MethodDelete, bucket: bucket, key: key, query: url.Values{}})
	if err != nil {
		return err
	}
	return resp.Body.Close()
}
