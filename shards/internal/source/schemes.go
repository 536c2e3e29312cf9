package source

import (
	"fmt"
	"net/http"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
	"github.com/shardfeed/shardfeed/shards/internal/source/hub"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
	"github.com/shardfeed/shardfeed/shards/internal/source/web"
)

// Backends has the remote backends, with their credentials. Tests replace it.
var Backends = NewBackends(remote.Network.Client)

type backends struct {
	stores func() map[string]*objectStore // by scheme
	hub    *hubBackend
	web    *webBackend
}

// NewBackends returns a value for Backends that sends its requests with client.
func NewBackends(client *http.Client) backends {
	stores := sync.OnceValue(func() map[string]*objectStore { // linked is filled after Backends is set
		all := map[string]*objectStore{}
		for _, s := range scheme.All {
			if newStore := linked[s.Name]; newStore != nil {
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
	// linked has the constructors of the object stores in this build, by scheme.
	linked   = map[string]func(*http.Client) remote.Store{}
	linkOnce sync.Once
)

// ObjectStores returns the object stores, by scheme. If init filled linked, programs that open no
// files would include the clouds' libraries too.
func ObjectStores() map[string]*objectStore {
	linkOnce.Do(linkStores)
	return Backends.stores()
}

// schemeOf returns the scheme of a URL.
func schemeOf(url string) (scheme.Scheme, error) {
	s, exact := scheme.Of(url)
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

// IsRemote reports whether a path is a URL, and not a path of this machine.
func IsRemote(path string) bool { return strings.Contains(path, "://") }

// CheckURL returns an error, with advice, if this build can't use a path that a user has written.
// The name of a listed object needn't pass: it may look like a URL with a query.
func CheckURL(url string) error {
	if _, err := backendOf(url); err != nil {
		return err
	}
	s, _ := schemeOf(url)
	switch shown := redact.Path(url); {
	case s.NamesAccount(shown):
		return fmt.Errorf("%s: %s", shown, s.Advice(shown))
	case shown == url || web.IsURL(url):
		return nil
	default:
		return fmt.Errorf("%s: only http:// and https:// URLs can contain a password or a query string; set %s to provide credentials",
			shown, s.Credentials)
	}
}

// backendOf returns the backend that stores a file.
func backendOf(path string) (backend, error) {
	if !IsRemote(path) {
		return disk{}, nil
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

// identity returns a text that is the same for all URLs of the same files.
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
