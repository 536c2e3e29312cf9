//go:build !nocloud

package gcs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

const (
	adviceGoogleLogin = "run gcloud auth application-default login, or set GOOGLE_APPLICATION_CREDENTIALS"

	googleScope = "https://www.googleapis.com/auth/cloud-platform" // impersonation needs more than that for storage
	tokenMargin = time.Minute                                      // before its end, a token is renewed

	// Only Google's machines have the metadata server; elsewhere nothing answers. It gets more time
	// if a bucket asks for credentials.
	metadataPatience = 500 * time.Millisecond
)

// googleTokens has the access token of the Application Default Credentials.
type googleTokens struct {
	client *http.Client

	mu      sync.Mutex
	current *googleLogin // nil if the next request needs a new one
	signed  bool         // whether there has been a token
	refused int          // how often a bucket has asked for credentials that weren't there
}

// googleLogin is one attempt to get a token. The library can't be interrupted, so it has its own
// goroutine.
type googleLogin struct {
	begun    time.Time
	optional bool // whether requests go without a token if there is none

	done  chan struct{} // closed when the rest is set
	token *oauth2.Token
	err   error
}

func (l *googleLogin) ended() bool {
	select {
	case <-l.done:
		return true
	default:
		return false
	}
}

// accessToken returns "" if there is no token yet, or if l is nil.
func (l *googleLogin) accessToken() string {
	if l == nil || !l.ended() || l.err != nil {
		return ""
	}
	return l.token.AccessToken
}

// whyNone says why a request had no token.
func (l *googleLogin) whyNone() string {
	if l.ended() && l.err != nil {
		return l.err.Error()
	}
	return "the metadata server has not responded"
}

// stale reports whether the next request needs another attempt.
func (l *googleLogin) stale() bool {
	switch {
	case !l.ended():
		return false
	case l.err != nil:
		return !l.optional
	}
	return !l.token.Expiry.IsZero() && time.Until(l.token.Expiry) < tokenMargin
}

// get returns the login for a request. It has no token if there are no credentials.
func (t *googleTokens) get(ctx context.Context) (*googleLogin, error) {
	t.mu.Lock()
	if t.current != nil && t.current.accessToken() != "" {
		t.signed = true
	}
	if t.current == nil || t.current.stale() {
		t.current = t.login()
	}
	l := t.current
	var impatient <-chan time.Time
	if l.optional && t.refused == 0 {
		impatient = time.After(time.Until(l.begun.Add(metadataPatience)))
	}
	t.mu.Unlock()
	select {
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-impatient:
	case <-l.done:
		if l.err != nil && !l.optional {
			return nil, l.err
		}
	}
	return l, nil
}

// renew prepares the next request, since the server has refused one with l. It returns false if
// several recent attempts have found no credentials.
func (t *googleTokens) renew(l *googleLogin) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.current != l:
		return true
	case !l.ended():
		t.refused = max(t.refused, 1)
		return true
	case l.err == nil:
		t.signed = true
	case t.refused >= 2 && time.Since(l.begun) < remote.MaxWait:
		return false
	default:
		t.refused++
	}
	t.current = nil
	return true
}

// login begins an attempt. It reads the file of credentials anew, since a user may have logged in again.
func (t *googleTokens) login() *googleLogin {
	file, named := googleCredentialsFile()
	text, err := os.ReadFile(file)
	inFile := named || !errors.Is(err, fs.ErrNotExist)
	l := &googleLogin{begun: time.Now(), optional: !inFile && !t.signed, done: make(chan struct{})}
	fromMetadata := Metadata // the goroutine may outlast a test that has replaced it
	go func() {
		defer close(l.done)
		switch {
		case inFile && err != nil: // the variable may have a key in place of a path
			l.err = badCredentials("cannot read the credentials file: %v", errors.Unwrap(err))
		case inFile:
			l.token, l.err = t.fromFile(text)
		case strings.EqualFold(os.Getenv("NO_GCE_CHECK"), "true"):
			l.err = errors.New("no Google Cloud credentials are available: there is no credentials file, " +
				"and the metadata server was not queried because NO_GCE_CHECK is set")
		default:
			l.token, l.err = fromMetadata()
			if l.err != nil && !l.optional {
				l.err = fmt.Errorf("the credentials cannot be renewed: %w: %v", remote.ErrNoAnswer, l.err)
			}
		}
	}()
	return l
}

// googleCredentialsFile returns the path of the credentials file, and whether the user has set that path.
func googleCredentialsFile() (file string, named bool) {
	if file := os.Getenv("GOOGLE_APPLICATION_CREDENTIALS"); file != "" {
		return file, true
	}
	dir := os.Getenv("CLOUDSDK_CONFIG")
	if dir == "" && runtime.GOOS == "windows" {
		dir = filepath.Join(os.Getenv("APPDATA"), "gcloud")
	} else if dir == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", false
		}
		dir = filepath.Join(home, ".config", "gcloud")
	}
	file = filepath.Join(dir, "application_default_credentials.json")
	if _, err := os.Stat(file); err != nil { // a container's user may not even enter its home
		return "", false
	}
	return file, false
}

// fromFile gets a token for the credentials in a file. Its errors quote neither the file nor the
// server's answer, which may have secrets.
func (t *googleTokens) fromFile(text []byte) (*oauth2.Token, error) {
	client := *t.client
	client.Timeout = remote.Deadline
	ctx := context.WithValue(context.Background(), oauth2.HTTPClient, &client)
	var file struct{ Type google.CredentialsType }
	if json.Unmarshal(text, &file) != nil || file.Type == "" {
		return nil, badCredentials("the credentials file must be JSON with a type field")
	}
	credentials, err := google.CredentialsFromJSONWithType(ctx, text, file.Type, googleScope)
	if err != nil {
		return nil, badCredentials("the credentials file is malformed or has an unknown type")
	}
	token, err := credentials.TokenSource.Token()
	if err == nil {
		return token, nil
	}
	if answer, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		r := &remote.Refusal{Status: answer.Response.StatusCode, After: remote.RetryAfter(answer.Response)}
		r.Text = "failed to get an access token: " + remote.Answered(r.Status)
		if r.Unavailable() {
			return nil, r
		}
		return nil, badCredentials("the credentials may have expired: %s", strings.TrimSpace(r.Text+" "+answer.ErrorCode))
	}
	why := err.Error()
	why = remote.WithoutSecrets(why[:strings.IndexAny(why+"\n", "{<\n")])
	if strings.Contains(why, `Post "`) || strings.Contains(why, `Get "`) { // the library doesn't wrap a url.Error
		return nil, fmt.Errorf("failed to get an access token: %w: %s", remote.ErrNoAnswer, why)
	}
	return nil, fmt.Errorf("failed to get an access token: %s; %s", why, adviceGoogleLogin)
}

// badCredentials returns an error that no further try fixes.
func badCredentials(format string, args ...any) error {
	text := "invalid Google Cloud credentials: " + fmt.Sprintf(format, args...) + "; " + adviceGoogleLogin
	return &remote.Refusal{Status: http.StatusUnauthorized, Text: text}
}
