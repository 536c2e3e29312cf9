//go:build !nocloud

// Package azure implements [remote.Store] for az:// URLs, using the Azure Blob Storage REST API. It authenticates
// with an account key, a shared access signature (SAS) or an access token. Azure calls buckets "containers", and
// objects "blobs".
package azure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// azureVersion is the REST API version. Versions since 2021-02-12 can list blob names that contain any character.
const azureVersion = "2021-12-02"

// containerPattern matches container names, including special ones such as $web.
var containerPattern = lazy.Regexp(`^\$?[a-z0-9][a-z0-9-]{1,62}$`)

// azureStore implements remote.Store for Azure Blob Storage. It reads the account settings from the environment on
// each request.
type azureStore struct {
	client            *http.Client
	tokens            tokenCache
	privateContainers sync.Map // set of container URLs known to require a token for reading
}

// New returns a store that uses the connections of client.
func New(client *http.Client) remote.Store {
	direct := *client // disable redirects: Azure sends none, and they could leak the credentials
	direct.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &azureStore{client: &direct, tokens: tokenCache{client: &direct}}
}

func (s *azureStore) Identity() string {
	account, err := azureAccountFromEnv()
	if err != nil {
		return ""
	}
	return account.endpoint
}

// azureCall describes an API request, apart from the account and credentials.
type azureCall struct {
	method         string
	container, key string // key is "" for the container itself
	query          url.Values
	header         http.Header
	body           *io.SectionReader // nil if the request has no body
}

func (c azureCall) isRead() bool { return c.method == http.MethodGet || c.method == http.MethodHead }

func (s *azureStore) Request(ctx context.Context, method string, f remote.File, off, end int64) (*http.Response, error) {
	container, key := remote.SplitURL(f.Name)
	resp, err := s.call(ctx, azureCall{method: method, container: container, key: key, header: remote.HeaderFor(f, off, end)})
	if err != nil {
		return nil, err
	}
	if isAzureFolder(resp.ContentLength, func(name string) string { return resp.Header.Get("X-Ms-Meta-" + name) }) {
		resp.Body.Close()
		return nil, &remote.StatusError{Status: http.StatusNotFound, Text: "the path is a directory"}
	}
	return resp, nil
}

// isAzureFolder reports whether a blob is a directory marker, as used by accounts with a hierarchical namespace,
// or by the adlfs library. metadata returns the value of the blob's metadata entry with a given name.
func isAzureFolder(size int64, metadata func(name string) string) bool {
	return size == 0 && (strings.EqualFold(metadata("hdi_isfolder"), "true") || strings.EqualFold(metadata("is_directory"), "true"))
}

func (s *azureStore) Remove(ctx context.Context, container, key string) error {
	resp, err := s.call(ctx, azureCall{method: http.MethodDelete, container: container, key: key})
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// call authenticates and sends a request, leaving retries to the caller. The caller must close the response body.
func (s *azureStore) call(ctx context.Context, c azureCall) (*http.Response, error) {
	account, err := azureAccountFromEnv()
	if err != nil {
		return nil, invalidRequestError(err.Error())
	}
	if !containerPattern().MatchString(c.container) {
		return nil, invalidRequestError("the container name must be 3 to 63 lowercase letters, digits and hyphens; " +
			"use az://container/path, and set the account name in AZURE_STORAGE_ACCOUNT")
	}
	if !account.usesTokens || !strings.HasPrefix(account.endpoint, "https://") {
		return s.send(ctx, account, c, "")
	}

	// Try reads anonymously first. That way, a public container doesn't have to wait for the credential chain, and is
	// readable by an identity from another tenant, whose token Azure would reject.
	container := account.endpoint + "/" + c.container
	if _, private := s.privateContainers.Load(container); !private && c.isRead() {
		resp, err := s.send(ctx, account, c, "")
		if r, refused := errors.AsType[*remote.StatusError](err); !refused || r.Status != http.StatusUnauthorized && !r.NoBucket {
			return resp, err
		}
	}
	resp, err := s.sendWithToken(ctx, account, c)
	if c.isRead() && (err == nil || remote.IsMissing(err)) {
		s.privateContainers.Store(container, true)
	}
	return resp, err
}

func (s *azureStore) sendWithToken(ctx context.Context, account *azureAccount, c azureCall) (*http.Response, error) {
	token, err := s.tokens.get(ctx, "")
	if missing, ok := errors.AsType[*azureTokenError](err); ok {
		return nil, missing.requestError(account, c)
	} else if err != nil {
		return nil, err
	}
	resp, err := s.send(ctx, account, c, token)
	if r, refused := errors.AsType[*remote.StatusError](err); refused && r.Status == http.StatusUnauthorized {
		next, err := s.tokens.get(ctx, token)
		r.Renew = err == nil && next != token
	}
	return resp, err
}

// send sends a request with the given bearer token. If token is "", it uses the account key or SAS token, if any.
func (s *azureStore) send(ctx context.Context, account *azureAccount, c azureCall, token string) (*http.Response, error) {
	body := cmp.Or(c.body, io.NewSectionReader(nil, 0, 0))
	req, err := remote.NewUpload(ctx, c.method, account.url(c.container, c.key, c.query), body)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, c.header)
	req.Header.Set("X-Ms-Version", azureVersion)
	req.Header.Set("X-Ms-Date", time.Now().UTC().Format(http.TimeFormat))
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	} else if account.key != nil {
		account.sign(req)
	}
	resp, err := remote.Exchange(s.client, req, func(r *remote.StatusError, h http.Header, body []byte) {
		r.Code = azureErrorCode(h, body)
		account.annotateError(r, c, token != "", h)
	})
	if errors.Is(err, remote.ErrNoHost) {
		return nil, fmt.Errorf("cannot reach the Azure storage account: %w; check the account name, the endpoint and the network connection", err)
	}
	return resp, err
}
