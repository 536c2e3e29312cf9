// Package scheme has the table of the kinds of URLs.
package scheme

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// Scheme is a kind of URL.
type Scheme struct {
	Name        string
	Others      []string // what other programs call it
	Patterns    bool     // whether ? is a wildcard, and doesn't begin a query
	Form        string   // of a URL, if it names an object store; otherwise ""
	Endpoint    string   // the variable that selects another server
	Credentials string   // what to set in place of a password in the URL
}

// All has all kinds of URLs that can be read.
var All = []Scheme{
	{
		Name:        "s3",
		Others:      []string{"s3a", "s3n"},
		Patterns:    true,
		Form:        "s3://bucket/prefix/",
		Endpoint:    "AWS_ENDPOINT_URL",
		Credentials: "the AWS environment variables",
	},
	{
		Name:        "gs",
		Others:      []string{"gcs"},
		Patterns:    true,
		Form:        "gs://bucket/prefix/",
		Endpoint:    "STORAGE_EMULATOR_HOST",
		Credentials: "GOOGLE_APPLICATION_CREDENTIALS",
	},
	{
		Name:        "az",
		Others:      []string{"abfs", "abfss", "wasb", "wasbs", "azure"},
		Patterns:    true,
		Form:        "az://container/prefix/",
		Endpoint:    "AZURE_STORAGE_ACCOUNT",
		Credentials: "AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_SAS_TOKEN, or AZURE_STORAGE_CONNECTION_STRING",
	},
	{Name: "hf", Patterns: true, Endpoint: "HF_ENDPOINT", Credentials: "HF_TOKEN"},
	{Name: "http"},
	{Name: "https"},
}

// Of returns the scheme that a URL means, or the zero Scheme. It reports whether the URL has its Name,
// and no other spelling.
func Of(url string) (s Scheme, exact bool) {
	name, _, found := strings.Cut(url, "://")
	if !found {
		return Scheme{}, false
	}
	lower := strings.ToLower(name)
	for _, s := range All {
		if lower == s.Name || slices.Contains(s.Others, lower) {
			return s, name == s.Name
		}
	}
	return Scheme{}, false
}

// IsStore reports whether a URL lies in an object store: s3://, gs:// or az://.
func IsStore(url string) bool {
	s, exact := Of(url)
	return exact && s.Form != ""
}

// containerAtAccount matches how other programs name a container, an account and a path in Azure.
var containerAtAccount = lazy.Regexp(`^\w+://([^/:@]*)@([^/.@]*)[^/]*(/.*)?$`)

// NamesAccount reports whether a URL of the scheme has an account of Azure, as in abfss://box@account/.
func (s Scheme) NamesAccount(url string) bool {
	return s.Name == "az" && containerAtAccount().MatchString(url)
}

// Advice says how to write a URL that means the scheme. The URL must have no secrets.
func (s Scheme) Advice(url string) string {
	advice := "use " + cmp.Or(s.Form, s.Name+"://")
	if !s.NamesAccount(url) {
		return advice
	}
	m := containerAtAccount().FindStringSubmatch(url)
	container, account, path := m[1], m[2], m[3]
	return fmt.Sprintf("%s without @account, and set %s (in this case, az://%s%s and %s=%s)", advice, s.Endpoint, container, path, s.Endpoint, account)
}
