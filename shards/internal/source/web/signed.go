package web

import (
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

// Name returns the name of the file at a URL. It has no secrets, and ends as the file's
// name does, since that may tell the format.
func Name(address string) string {
	name := redact.Path(address)
	if m := fileName().FindStringSubmatch(address); m != nil && name != address && path.Ext(name) != path.Ext(m[1]) {
		name += "?" + m[1]
	}
	return name
}

// Selectors returns the parameters of a URL that may choose a file, such as id=7.
func Selectors(address string) []string {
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
