package remote

import (
	"net/http"
	"os"
	"strings"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

// ReadText returns the content of file without surrounding whitespace, or "" if it cannot be read.
func ReadText(file string) string {
	text, _ := os.ReadFile(file)
	return strings.TrimSpace(string(text))
}

// CheckRedirect is an http.Client redirect policy that keeps credentials from leaking to other servers, and limits
// the number of redirects.
func CheckRedirect(req *http.Request, via []*http.Request) error {
	req.Header.Del("Referer")
	from, to := via[0].URL, req.URL
	isUpgrade := from.Scheme == "http" && to.Scheme == "https"
	isSafeScheme := from.Scheme == to.Scheme || isUpgrade
	if from.Host != to.Host || !isSafeScheme {
		req.Header.Del("Authorization")
	}
	if len(via) >= maxRedirects {
		return ErrBadRedirect
	}
	return nil
}

const maxRedirects = 10

// RedactSecrets removes the given secrets and any URL signatures from a server's message, which may echo them.
func RedactSecrets(message string, secrets ...string) string {
	for _, s := range secrets {
		if s != "" {
			message = strings.ReplaceAll(message, s, "***")
		}
	}
	return redact.Text(message)
}
