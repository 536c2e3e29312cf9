// Package scheme describes the URL schemes that shardfeed supports, such as s3 and https.
package scheme

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// Scheme describes a supported URL scheme.
type Scheme struct {
	Name        string
	Aliases     []string // names that other tools use for this scheme
	Patterns    bool     // whether ? is a glob wildcard rather than the start of a query
	Form        string   // example URL for messages; "" unless this is an object store
	Endpoint    string   // environment variable that overrides the server
	Credentials string   // environment variables to recommend instead of a password in the URL
}

// All lists the URL schemes that shardfeed can read.
var All = []Scheme{
	{
		Name:        "s3",
		Aliases:     []string{"s3a", "s3n"},
		Patterns:    true,
		Form:        "s3://bucket/prefix/",
		Endpoint:    "AWS_ENDPOINT_URL",
		Credentials: "the AWS environment variables",
	},
	{
		Name:        "gs",
		Aliases:     []string{"gcs"},
		Patterns:    true,
		Form:        "gs://bucket/prefix/",
		Endpoint:    "STORAGE_EMULATOR_HOST",
		Credentials: "GOOGLE_APPLICATION_CREDENTIALS",
	},
	{
		Name:        "az",
		Aliases:     []string{"abfs", "abfss", "wasb", "wasbs", "azure"},
		Patterns:    true,
		Form:        "az://container/prefix/",
		Endpoint:    "AZURE_STORAGE_ACCOUNT",
		Credentials: "AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_SAS_TOKEN, or AZURE_STORAGE_CONNECTION_STRING",
	},
	{Name: "hf", Patterns: true, Endpoint: "HF_ENDPOINT", Credentials: "HF_TOKEN"},
	{Name: "http"},
	{Name: "https"},
}

// Lookup returns the scheme of url, or the zero Scheme if it is unknown. exact reports whether url uses the canonical
// name, rather than an alias or different capitalization.
func Lookup(url string) (s Scheme, exact bool) {
	name, _, found := strings.Cut(url, "://")
	if !found {
		return Scheme{}, false
	}
	lower := strings.ToLower(name)
	for _, s := range All {
		if lower == s.Name || slices.Contains(s.Aliases, lower) {
			return s, name == s.Name
		}
	}
	return Scheme{}, false
}

// IsURL reports whether name is a URL rather than a local path. On Windows, C://data is a local path.
func IsURL(name string) bool { return strings.Contains(name[len(filepath.VolumeName(name)):], "://") }

// IsStore reports whether url refers to an object store: s3://, gs:// or az://.
func IsStore(url string) bool {
	s, exact := Lookup(url)
	return exact && s.Form != ""
}

// containerAtAccount matches the container@account form of Azure URLs that other tools use. It captures the
// container, the account, the rest of the host, and the path.
var containerAtAccount = lazy.Regexp(`^\w+://([^/:@]*)@([^/.@]*)([^/]*)(/.*)?$`)

// NamesAccount reports whether s is the Azure scheme and url includes a storage account, as in abfss://box@account/.
func (s Scheme) NamesAccount(url string) bool {
	return s.Name == "az" && containerAtAccount().MatchString(url)
}

// Advice returns a hint on how to rewrite url in the canonical form of s. url must already be redacted.
func (s Scheme) Advice(url string) string {
	advice := "use " + cmp.Or(s.Form, s.Name+"://")
	if !s.NamesAccount(url) {
		return advice
	}
	m := containerAtAccount().FindStringSubmatch(url)
	container, account, domain, path := m[1], m[2], m[3], m[4]
	return fmt.Sprintf("%s without @account, and set %s (in this case, az://%s%s and %s)", advice, s.Endpoint, container, path, azureSettings(account, domain))
}

// azureSettings returns the environment variables that select the Azure account at the host account+domain. The
// account name alone would select the public cloud, where that name may belong to someone else.
func azureSettings(account, domain string) string {
	domain = strings.Replace(strings.ToLower(domain), ".dfs.", ".blob.", 1)
	name := "AZURE_STORAGE_ACCOUNT=" + account
	endpoint := "AZURE_STORAGE_SERVICE_ENDPOINT=https://" + account + domain
	switch {
	case domain == "" || domain == ".blob.core.windows.net":
		return name
	case strings.Contains(account, "-"): // OneLake's regional hosts, such as westus-onelake, are not account names
		return endpoint
	}
	return name + " and " + endpoint
}
