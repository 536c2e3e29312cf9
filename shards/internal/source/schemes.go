package source

import (
	"fmt"
	"net/http"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
)

var (
	// linked has the constructors of the object stores in this build, by scheme.
	linked   = map[string]func(*http.Client) store{}
	linkOnce sync.Once
)

// objectStores returns the object stores, by scheme. If init filled linked, programs that open no
// files would include the clouds' libraries too.
func objectStores() map[string]*objectStore {
	linkOnce.Do(linkStores)
	return network.stores()
}

// schemeOf returns the scheme of a URL.
func schemeOf(url string) (scheme.Scheme, error) {
	s, exact := scheme.Of(url)
	if exact {
		return s, nil
	}
	name, _, _ := strings.Cut(url, "://")
	if s.Name != "" {
		return scheme.Scheme{}, fmt.Errorf("unknown kind of URL %s://: %s", name, s.Advice(redact.Path(url)))
	}
	var known []string
	for _, s := range scheme.All {
		known = append(known, s.Name)
	}
	last := len(known) - 1
	return scheme.Scheme{}, fmt.Errorf("unknown kind of URL %s:// (known are %s and %s)", name, strings.Join(known[:last], ", "), known[last])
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
	case shown == url || isWeb(url):
		return nil
	default:
		return fmt.Errorf("%s: only http:// and https:// URLs can have a password or a query: set %s", shown, s.Credentials)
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
	case isWeb(path):
		return network.web, nil
	case s.Name == "hf":
		return network.hub, nil
	}
	if b := objectStores()[s.Name]; b != nil {
		return b, nil
	}
	return nil, fmt.Errorf("%s: this program has no object stores: build it without the tag nocloud", redact.Path(path))
}

// identity returns a text that is the same for all URLs of the same files.
func identity(name string) string {
	if isWeb(name) {
		return fmt.Sprint(webName(name), selectors(name))
	}
	b, _ := backendOf(name)
	switch b := b.(type) {
	case *hub:
		return fmt.Sprintln(strings.TrimSuffix(name, "/"), redact.Path(endpoint()))
	case *objectStore:
		return fmt.Sprintln(name, b.identity())
	}
	return name
}

// checkAddress returns the error for a URL whose host doesn't exist, with what to check.
func checkAddress(url string, err error) error {
	if s, _ := schemeOf(url); s.Endpoint != "" {
		return fmt.Errorf("%w: check the URL, and %s", err, s.Endpoint)
	}
	return fmt.Errorf("%w: check the URL", err)
}
