//go:build !nocloud

package azure_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/azure"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// fakeCredential is an azcore.TokenCredential that issues "token1", "token2" and so on. Each token is valid for one
// hour.
type fakeCredential struct {
	calls atomic.Int64
	err   error // if set, GetToken fails with this error

	recovery time.Time // if set, the time after which err no longer applies
}

func (c *fakeCredential) GetToken(_ context.Context, o policy.TokenRequestOptions) (azcore.AccessToken, error) {
	if !slices.Equal(o.Scopes, []string{"https://storage.azure.com/.default"}) {
		return azcore.AccessToken{}, fmt.Errorf("the scopes are %q", o.Scopes)
	}
	if !c.recovery.IsZero() && time.Now().After(c.recovery) {
		c.err = nil
	}
	return azcore.AccessToken{Token: fmt.Sprint("token", c.calls.Add(1)), ExpiresOn: time.Now().Add(time.Hour)}, c.err
}

// useFakeCredential replaces the Azure credential chain with a fake until the test ends.
func useFakeCredential(t *testing.T) *fakeCredential {
	chain, before := new(fakeCredential), azure.Chain
	azure.Chain = func() (azcore.TokenCredential, error) { return chain, nil }
	t.Cleanup(func() { azure.Chain = before })
	return chain
}

// startTokenServer starts a fake Azure server that accepts a bearer token if valid returns true for it. Only the
// container named "public" allows anonymous reads, and all writes are denied.
func startTokenServer(t *testing.T, valid func(token string) bool) (*testserver.Server, *azure.Store) {
	s := testserver.StartTLS(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token, signed := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		switch {
		case !signed && !strings.Contains(r.URL.Path, "/public/"):
			azureErrorHandler(401, "NoAuthenticationInformation")(w, r)
		case signed && !valid(token):
			azureErrorHandler(401, "InvalidAuthenticationInfo")(w, r)
		case r.Method == http.MethodPut:
			azureErrorHandler(403, "AuthorizationPermissionMismatch")(w, r)
		}
	}))
	sourcetest.Connect(t, s.URL, nil)
	setAccountEnv(t, s.URL)
	store := azure.New(s.Client()).(*azure.Store)
	source.ObjectStores()["az"].Store = store
	return s, store
}

// A bearer token is fetched only when the server requires one, is reused until it is revoked, and is never sent to
// the target of a redirect.
func TestAzureBearerTokenAuthentication(t *testing.T) {
	chain := useFakeCredential(t)
	var revoked sync.Map
	server, store := startTokenServer(t, func(token string) bool {
		_, is := revoked.Load(token)
		return !is
	})
	get := func(url string, requests int, calls int64) {
		t.Helper()
		server.Reset()
		_, _, err := source.Get(t.Context(), url)
		if err != nil || len(server.Requests("")) != requests || chain.calls.Load() != calls {
			t.Errorf("%s: %v, and %d calls of the chain: %v", url, server.Requests(""), chain.calls.Load(), err)
		}
	}
	get("az://public/x", 1, 0)
	get("az://private/x", 2, 1)
	get("az://private/y", 1, 1)

	revoked.Store("token1", true)
	store.SetLastTokenFetch(time.Now().Add(-remote.MaxWait))
	get("az://private/x", 2, 2)
	sourcetest.WantError(t, source.Create(t.Context(), "az://private/x", sourcetest.SectionOf(nil)), "az://private/x", "Storage Blob Data Contributor")

	other := testserver.StartTLS(t, http.NotFoundHandler())
	server.SetFault(func(_ int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		http.Redirect(w, r, other.URL, http.StatusTemporaryRedirect)
		return nil
	})
	_, _, err := source.Get(t.Context(), "az://private/x")
	sourcetest.WantError(t, err, "redirect")
	if len(other.Requests("")) > 0 {
		t.Error("the redirect is followed")
	}
}

func TestAzureLoginFailureAffectsOnlyPrivateContainers(t *testing.T) {
	t.Setenv("AZURE_CLIENT_SECRET", "hunter2")
	chain := useFakeCredential(t)
	chain.err = errors.New("no login:\n\thunter2 is wrong, and eyJhbGciOiJub25lIn0.e30.c2ln is malformed")
	startTokenServer(t, func(string) bool { return true })
	_, err := source.List(t.Context(), "az://private/")
	sourcetest.WantError(t, err, "az://private/", "run az login", "no login: *** is wrong, and *** is malformed")
	if !errors.Is(err, fs.ErrPermission) || chain.calls.Load() < azure.MaxTokenAttempts {
		t.Errorf("%d calls of the chain: %v", chain.calls.Load(), err)
	}
	if _, _, err := source.Get(t.Context(), "az://public/x"); err != nil {
		t.Error(err)
	}
}

func TestAzureSendsNoTokenOverHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		chain := useFakeCredential(t)
		sourcetest.Serve(t, azureErrorHandler(401, "NoAuthenticationInformation"))
		setAccountEnv(t, "http://store.test")
		sourcetest.WantError(t, source.Create(t.Context(), "az://bkt/x", sourcetest.SectionOf(nil)), "https://")
		if chain.calls.Load() > 0 {
			t.Error("a token was requested for an unencrypted endpoint")
		}
	})
}

func TestAzureRenewsTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		chain := useFakeCredential(t)
		var tokens azure.TokenCache
		down := errors.New("the login server is down")
		for i, step := range []struct {
			after time.Duration
			err   error
			want  string
		}{
			{0, nil, "token1"},
			{50 * time.Minute, nil, "token1"},
			{6 * time.Minute, nil, "token2"},
			{56 * time.Minute, down, "token2"}, // renewal fails, but token2 is still valid
			{time.Second, nil, "token2"},
			{5 * time.Minute, down, ""},
			{0, nil, "token5"},
		} {
			time.Sleep(step.after)
			chain.err = step.err
			if got, err := tokens.Get(t.Context(), ""); got != step.want || err == nil != (got != "") {
				t.Errorf("step %d: %q, want %q: %v", i, got, step.want, err)
			}
		}
	})
}
