package source

import (
	"fmt"
	"net/http"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
	"github.com/shardfeed/shardfeed/internal/storage/source/hub"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/web"
)

// Backends holds the remote backends and their credentials. Tests replace it.
var Backends = NewBackends(remote.Network.Client)

type backends struct {
	stores func() map[string]*objectStore // keyed by URL scheme
	hub    *hubBackend
	web    *webBackend
}

// NewBackends returns a value for Backends that sends its requests with client.
func NewBackends(client *http.Client) backends {
	stores := sync.OnceValue(func() map[string]*objectStore { // lazy, because the stores are registered after Backends is set
		all := map[string]*objectStore{}
		for _, s := range scheme.All {
			if newStore := storeConstructors[s.Name]; newStore != nil {
				all[s.Name] = &objectStore{Store: newStore(client), scheme: s}
			}
		}
		return all
	})
	return backends{
		stores: stores,
		hub:    &hubBackend{Hub: hub.Hub{Client: client}},
		web:    &webBackend{Server: web.Server{Client: client}},
	}
}

var (
	// storeConstructors maps a URL scheme to its constructor, for each object store in this build.
	storeConstructors = map[string]func(*http.Client) remote.Store{}
	linkOnce          sync.Once
)

// ObjectStores returns the object stores, keyed by URL scheme. They are registered here rather than in an init
// function, so that programs that open no files don't link the cloud SDKs.
func ObjectStores() map[string]*objectStore {
	linkOnce.Do(linkStores)
	return Backends.stores()
}

// schemeOf returns the scheme of url, or an error if the scheme is not supported.
func schemeOf(url string) (scheme.Scheme, error) {
	s, exact := scheme.Lookup(url)
	if exact {
		return s, nil
	}
	name, _, _ := strings.Cut(url, "://")
	if s.Name != "" {
		return scheme.Scheme{}, fmt.Errorf("unsupported URL scheme %s://; %s", name, s.Advice(redact.Path(url)))
	}
	var known []string
	for _, s := range scheme.All {
		known = append(known, s.Name)
	}
	last := len(known) - 1
	return scheme.Scheme{}, fmt.Errorf("unsupported URL scheme %s:// (supported schemes are %s and %s)",
		name, strings.Join(known[:last], ", "), known[last])
}

// IsRemote reports whether path is a URL rather than a local path.
func IsRemote(path string) bool { return scheme.IsURL(path) }

// CheckURL returns an error, with advice, if this build does not support a user-supplied path or URL. Don't use it on
// the names of listed objects, which may legitimately look like URLs with a query string.
func CheckURL(url string) error {
	if _, err := backendOf(url); err != nil {
		return err
	}
	s, _ := schemeOf(url)
	switch redacted := redact.Path(url); {
	case s.NamesAccount(redacted):
		return fmt.Errorf("%s: %s", redacted, s.Advice(redacted))
	case redacted == url || web.IsURL(url):
		return nil
	default:
		return fmt.Errorf("%s: only http:// and https:// URLs can contain a password or a query string; set %s to provide credentials",
			redacted, s.Credentials)
	}
}

// backendOf returns the backend that handles a path or URL.
func backendOf(path string) (backend, error) {
	if !IsRemote(path) {
		return diskBackend{}, nil
	}
	s, err := schemeOf(path)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", redact.Path(path), err)
	case web.IsURL(path):
		return Backends.web, nil
	case s.Name == "hf":
		return Backends.hub, nil
	}
	if b := ObjectStores()[s.Name]; b != nil {
		return b, nil
	}
	return nil, fmt.Errorf("%s: this program was built without object storage support; "+
		"rebuild it without the nocloud build tag", redact.Path(path))
}

// identity returns a cache key for the files at the URL name. The key ignores URL signatures, and includes the
// configured endpoint.
func identity(name string) string {
	if web.IsURL(name) {
		return fmt.Sprint(web.Name(name), web.Selectors(name))
	}
	b, _ := backendOf(name)
	switch b := b.(type) {
	case *hubBackend:
		return fmt.Sprintln(strings.TrimSuffix(name, "/"), redact.Path(hub.Endpoint()))
	case *objectStore:
		return fmt.Sprintln(name, b.Identity())
	}
	return name
}
