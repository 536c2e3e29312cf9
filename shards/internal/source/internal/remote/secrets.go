package remote

import (
	"net/http"
	"os"
	"strings"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

// TextOf returns the trimmed content of a file, or "" if it can't be read.
func TextOf(file string) string {
	text, _ := os.ReadFile(file)
	return strings.TrimSpace(string(text))
}

// Redirect keeps the secrets of a request from the server that it is redirected to.
func Redirect(req *http.Request, via []*http.Request) error {
	req.Header.Del("Referer")
	from, to := via[0].URL, req.URL
	if upgrade := from.Scheme == "http" && to.Scheme == "https"; from.Host != to.Host || from.Scheme != to.Scheme && !upgrade {
		req.Header.Del("Authorization")
	}
	if len(via) >= maxRedirects {
		return ErrBadRedirect
	}
	return nil
}

const maxRedirects = 10

// WithoutSecrets returns a server's message without signed URLs and some secrets, which it may repeat.
func WithoutSecrets(message string, secrets ...string) string {
	for _, s := range secrets {
		if s != "" {
			message = strings.ReplaceAll(message, s, "***")
		}
	}
	return redact.Text(message)
}
