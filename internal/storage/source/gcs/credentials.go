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
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

const (
	adviceGoogleLogin = "run gcloud auth application-default login, or set GOOGLE_APPLICATION_CREDENTIALS"

	googleScope = "https://www.googleapis.com/auth/cloud-platform" // the storage scope is not enough for impersonation
	tokenMargin = time.Minute                                      // how long before expiry a token is renewed

	// metadataWait is how long requests wait for the metadata server before they proceed anonymously. It is short
	// because that server only exists on Google Cloud. It no longer applies once a bucket has required credentials.
	metadataWait = 500 * time.Millisecond
)

// tokenCache obtains and caches the access token for Google's Application Default Credentials.
type tokenCache struct {
	client *http.Client

	mu       sync.Mutex
	current  *loginAttempt // the latest attempt, or nil if the next request must start a new one
	hadToken bool          // whether a token was ever obtained
	denials  int           // how often a request was denied while no credentials were available
}

// loginAttempt is one attempt to obtain an access token. It runs in a separate goroutine, because calls to the OAuth
// library cannot be canceled.
type loginAttempt struct {
	startTime  time.Time
	isOptional bool // whether requests may proceed anonymously if the attempt fails

	done  chan struct{} // closed once token and err are set
	token *oauth2.Token
	err   error
}

func (l *loginAttempt) isDone() bool {
	select {
	case <-l.done:
		return true
	default:
		return false
	}
}

// accessToken returns the token that the attempt obtained, or "" if l is nil, is still running or has failed.
func (l *loginAttempt) accessToken() string {
	if l == nil || !l.isDone() || l.err != nil {
		return ""
	}
	return l.token.AccessToken
}

// failureReason returns a message that explains why the attempt has not produced a token.
func (l *loginAttempt) failureReason() string {
	if l.isDone() && l.err != nil {
		return l.err.Error()
	}
	return "the metadata server has not responded"
}

// isStale reports whether a new login attempt is needed, because the token is about to expire or a required login has
// failed.
func (l *loginAttempt) isStale() bool {
	switch {
	case !l.isDone():
		return false
	case l.err != nil:
		return !l.isOptional
	}
	return !l.token.Expiry.IsZero() && time.Until(l.token.Expiry) < tokenMargin
}

// get waits for the current login attempt and returns it, starting a new one if necessary. If no credentials are
// available, the returned attempt has no token.
func (t *tokenCache) get(ctx context.Context) (*loginAttempt, error) {
	if err := checkUniverse(os.Getenv("GOOGLE_CLOUD_UNIVERSE_DOMAIN")); err != nil {
		return nil, err
	}
	t.mu.Lock()
	if t.current != nil && t.current.accessToken() != "" {
		t.hadToken = true
	}
	if t.current == nil || t.current.isStale() {
		t.current = t.startLogin()
	}
	l := t.current
	var timeout <-chan time.Time
	if l.isOptional && t.denials == 0 {
		timeout = time.After(time.Until(l.startTime.Add(metadataWait)))
	}
	t.mu.Unlock()
	select {
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-timeout:
	case <-l.done:
		if l.err != nil && !l.isOptional {
			return nil, l.err
		}
	}
	return l, nil
}

// invalidate discards the login attempt l after the server has rejected a request that used it. If l is still
// running, later requests wait for it instead. It reports whether to retry, which is false once several recent
// attempts have found no credentials.
func (t *tokenCache) invalidate(l *loginAttempt) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.current != l:
		return true
	case !l.isDone():
		t.denials = max(t.denials, 1)
		return true
	case l.err == nil:
		t.hadToken = true
	case t.denials >= 2 && time.Since(l.startTime) < remote.MaxWait:
		return false
	default:
		t.denials++
	}
	t.current = nil
	return true
}

// startLogin starts a login attempt in the background. It rereads the credentials file, since the user may have
// logged in again. The caller must hold t.mu.
func (t *tokenCache) startLogin() *loginAttempt {
	file, isExplicit := googleCredentialsFile()
	text, err := os.ReadFile(file)
	hasFile := isExplicit || !errors.Is(err, fs.ErrNotExist)
	l := &loginAttempt{startTime: time.Now(), isOptional: !hasFile && !t.hadToken, done: make(chan struct{})}
	fromMetadata := Metadata // the goroutine may outlive a test that replaced Metadata
	go func() {
		defer close(l.done)
		switch {
		case hasFile && err != nil: // don't print the path: the variable may hold a secret key by mistake
			l.err = badCredentialsError("cannot read the credentials file: %v", errors.Unwrap(err))
		case hasFile:
			l.token, l.err = t.tokenFromJSON(text)
		case strings.EqualFold(os.Getenv("NO_GCE_CHECK"), "true"):
			l.err = errors.New("no Google Cloud credentials are available: there is no credentials file, " +
				"and the metadata server was not queried because NO_GCE_CHECK is set")
		default:
			l.token, l.err = fromMetadata()
			if l.err != nil && !l.isOptional {
				l.err = fmt.Errorf("the credentials cannot be renewed: %w: %v", remote.ErrNoResponse, l.err)
			}
		}
	}()
	return l
}

// googleCredentialsFile returns the path of the credentials file, or "" if there is none. isExplicit reports whether
// the path came from GOOGLE_APPLICATION_CREDENTIALS.
func googleCredentialsFile() (file string, isExplicit bool) {
	if file := os.Getenv("GOOGLE_APPLICATION_CREDENTIALS"); file != "" {
		return file, true
	}
	dir := os.Getenv("CLOUDSDK_CONFIG")
	if dir == "" && runtime.GOOS == "windows" {
		dir = slashpath.Join(os.Getenv("APPDATA"), "gcloud")
	} else if dir == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", false
		}
		dir = slashpath.Join(home, ".config", "gcloud")
	}
	file = slashpath.Join(dir, "application_default_credentials.json")
	if _, err := os.Stat(file); err != nil { // in a container, even the home directory may be inaccessible
		return "", false
	}
	return file, false
}

// credentialsFile holds the fields of a credentials file that the OAuth library leaves to its caller.
type credentialsFile struct {
	Type         google.CredentialsType
	QuotaProject string `json:"quota_project_id"`
	Universe     string `json:"universe_domain"`
	Source       struct {
		Universe string `json:"universe_domain"`
	} `json:"source_credentials"` // the identity that impersonates a service account
}

// quotaProjectOfCredentials returns the project that the credentials file names for billing, or "" if there is none.
func quotaProjectOfCredentials() string {
	name, _ := googleCredentialsFile()
	var file credentialsFile
	json.Unmarshal([]byte(remote.ReadText(name)), &file) // the login reports a malformed file
	return file.QuotaProject
}

var statusInError = lazy.Regexp(`: status code (\d{3}):`)

// tokenFromJSON obtains an access token using the contents of a credentials file. Its errors quote neither the file
// nor the server's response, which may contain secrets.
func (t *tokenCache) tokenFromJSON(text []byte) (*oauth2.Token, error) {
	client := *t.client
	client.Timeout = remote.Deadline
	ctx := context.WithValue(context.Background(), oauth2.HTTPClient, &client)
	var file credentialsFile
	if json.Unmarshal(text, &file) != nil || file.Type == "" {
		return nil, badCredentialsError("the credentials file must be JSON with a type field")
	}
	if err := checkUniverse(file.Universe, file.Source.Universe); err != nil {
		return nil, err
	}
	credentials, err := google.CredentialsFromJSONWithType(ctx, text, file.Type, googleScope)
	if err != nil {
		return nil, badCredentialsError("the credentials file is malformed or has an unknown type")
	}
	token, err := credentials.TokenSource.Token()
	if err == nil {
		return token, nil
	}
	if answer, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		r := &remote.StatusError{Status: answer.Response.StatusCode, After: remote.RetryAfter(answer.Response)}
		r.Text = "failed to get an access token: " + remote.StatusMessage(r.Status)
		if r.IsUnavailable() {
			return nil, r
		}
		return nil, badCredentialsError("the credentials may have expired: %s", strings.TrimSpace(r.Text+" "+answer.ErrorCode))
	}
	why := err.Error()
	why = remote.RedactSecrets(why[:strings.IndexAny(why+"\n", "{<\n")])
	if m := statusInError().FindStringSubmatch(why); m != nil { // federation and impersonation don't return a RetrieveError
		status, _ := strconv.Atoi(m[1])
		if r := (&remote.StatusError{Status: status, Text: "failed to get an access token: " + remote.StatusMessage(status)}); r.IsUnavailable() {
			return nil, r
		}
	}
	if strings.Contains(why, `Post "`) || strings.Contains(why, `Get "`) { // the library doesn't wrap a url.Error
		return nil, fmt.Errorf("failed to get an access token: %w: %s", remote.ErrNoResponse, why)
	}
	return nil, fmt.Errorf("failed to get an access token: %s; %s", why, adviceGoogleLogin)
}

// badCredentialsError returns a non-retryable error stating that the credentials are invalid.
func badCredentialsError(format string, args ...any) error {
	text := "invalid Google Cloud credentials: " + fmt.Sprintf(format, args...) + "; " + adviceGoogleLogin
	return &remote.StatusError{Status: http.StatusUnauthorized, Text: text}
}
