package source

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

var (
	// signing matches the parameters that sign URLs of S3, Google Cloud, CloudFront and others.
	signing = lazy.Regexp(`(?i)^(x-(amz|goog|oss)-[^=]*|([^=]*[-_])?(sig|signature|token|expires)|policy|key-?pair-?id|keyname|awsaccesskeyid|googleaccessid|api[-_]?key|auth|authorization|hmac|jwt|exp)=`)
	// azure matches the other parameters of a shared access signature, which has sig.
	azure = lazy.Regexp(`^s(v|s|rt?|pr?|t|e|ip?|dd|k(oid|tid|t|e|s|v))=`)
	// fileName matches a last parameter that names the file, as in download?file=a.csv.
	fileName = lazy.Regexp(`(?i)[?&]((files?|filename|name|path)=[\w./-]+\.\w+)$`)
)

// webName returns the name of the file at a URL. It has no secrets, and ends as the file's
// name does, since that may tell the format.
func webName(address string) string {
	name := redact.Path(address)
	if m := fileName().FindStringSubmatch(address); m != nil && name != address && path.Ext(name) != path.Ext(m[1]) {
		name += "?" + m[1]
	}
	return name
}

// selectors returns the parameters of a URL that may choose a file, such as id=7.
func selectors(address string) []string {
	address, _, _ = strings.Cut(address, "#")
	base, query, _ := strings.Cut(address, "?")
	all := strings.FieldsFunc(query, func(c rune) bool { return c == '&' })
	shared := strings.Contains("&"+query, "&sig=")
	named := !slices.Contains([]string{"", ".php", ".aspx", ".cgi"}, path.Ext(base))
	return slices.DeleteFunc(all, func(p string) bool {
		if strings.HasPrefix(p, "token=") {
			return named // in download?token=1, only the token says which file it is
		}
		return signing().MatchString(p) || shared && azure().MatchString(p)
	})
}

var contentHash = lazy.Regexp(`^[0-9a-f]{32,}(-\d+)?$`)

// Version tells apart the contents that files with the same name and size may have. It stays
// the same if a URL is signed again.
func (f File) Version() string {
	if f.address == "" || contentHash().MatchString(f.Tag) {
		return f.Tag
	}
	return f.Tag + " " + digest(selectors(f.address)...)
}

func digest(texts ...string) string {
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%q", texts)))
}

// redirect keeps the secrets of a request from the server that it is redirected to.
func redirect(req *http.Request, via []*http.Request) error {
	req.Header.Del("Referer")
	from, to := via[0].URL, req.URL
	if upgrade := from.Scheme == "http" && to.Scheme == "https"; from.Host != to.Host || from.Scheme != to.Scheme && !upgrade {
		req.Header.Del("Authorization")
	}
	if len(via) >= maxRedirects {
		return errBadRedirect
	}
	return nil
}

const maxRedirects = 10

// without returns a server's message without signed URLs and some secrets, which it may repeat.
func without(message string, secrets ...string) string {
	for _, s := range secrets {
		if s != "" {
			message = strings.ReplaceAll(message, s, "***")
		}
	}
	return redact.Text(message)
}
