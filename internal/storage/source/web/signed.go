package web

import (
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

var (
	// signatureParam matches the query parameters that sign URLs for S3, Google Cloud, CloudFront and other services.
	signatureParam = lazy.Regexp(`(?i)^(x-(amz|goog|oss)-[^=]*|([^=]*[-_])?(sig|signature|token|expires)|` +
		`policy|key-?pair-?id|keyname|awsaccesskeyid|googleaccessid|api[-_]?key|auth|authorization|hmac|jwt|exp)=`)
	// azureSASParam matches the query parameters that accompany sig in an Azure shared access signature.
	azureSASParam = lazy.Regexp(`^s(v|s|rt?|pr?|t|e|ip?|dd|k(oid|tid|t|e|s|v))=`)
	// fileNameParam matches a final query parameter that names the file, as in download?file=a.csv.
	fileNameParam = lazy.Regexp(`(?i)[?&]((files?|filename|name|path)=[\w./-]+\.\w+)$`)
)

// Name returns the URL address without its secrets. It keeps a final query parameter that names the file if this is
// needed to preserve the file extension, which may identify the format.
func Name(address string) string {
	name := redact.Path(address)
	if m := fileNameParam().FindStringSubmatch(address); m != nil && name != address && path.Ext(name) != path.Ext(m[1]) {
		name += "?" + m[1]
	}
	return name
}

// Selectors returns the query parameters of address that may identify the file, such as id=7, rather than authorize
// the request.
func Selectors(address string) []string {
	address, _, _ = strings.Cut(address, "#")
	base, query, _ := strings.Cut(address, "?")
	all := strings.FieldsFunc(query, func(c rune) bool { return c == '&' })
	hasSAS := strings.Contains("&"+query, "&sig=")
	pathNamesFile := !slices.Contains([]string{"", ".php", ".aspx", ".cgi"}, path.Ext(base))
	return slices.DeleteFunc(all, func(p string) bool {
		if strings.HasPrefix(p, "token=") {
			return pathNamesFile // in download?token=1, only the token identifies the file
		}
		return signatureParam().MatchString(p) || hasSAS && azureSASParam().MatchString(p)
	})
}
