//go:build !nocloud

package azure

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// azureConnections maps each connection string to the expected account name, key and URL, or to a prefix of the
// expected error. c2VjcmV0 is "secret" in base64.
var azureConnections = map[string]string{
	"DefaultEndpointsProtocol=https;AccountName=abc;AccountKey=c2VjcmV0;EndpointSuffix=core.windows.net": "abc secret https://abc.blob.core.windows.net/c/k",
	" accountname = abc ;;ACCOUNTKEY=c2VjcmV0; EndpointSuffix=core.chinacloudapi.cn;\n":                  "abc secret https://abc.blob.core.chinacloudapi.cn/c/k",
	"BlobEndpoint=https://host/;QueueEndpoint=https://q/;SharedAccessSignature=?sp=r&sig=a+b%2B%3D":      "  https://host/c/k?sig=a%2Bb%2B%3D&sp=r",
	"BlobEndpoint=http://[::1]:80/abc?sig=a":                                                             "  http://[::1]:80/abc/c/k?sig=a",
	"UseDevelopmentStorage=true;AccountKey=c2VjcmV0":                                                     "devstoreaccount1 secret http://127.0.0.1:10000/devstoreaccount1/c/k",
	"AccountName=abc": "abc  https://abc.blob.core.windows.net/c/k",

	"c2VjcmV0":                                               "connection string field 1 is not",
	"c2VjcmV0==":                                             "connection string field 1 must be one",
	"AccountName=abc;AcountKey=c2VjcmV0":                     "connection string field 2 must be one",
	"AccountName=abc;AccountKey=":                            "connection string field 2 is not",
	"DefaultEndpointsProtocol=https":                         "the storage account name is missing",
	"BlobEndpoint=https://host;AccountKey=c2VjcmV0":          "the storage account name is missing",
	"AccountName=abc,AccountKey=c2VjcmV0":                    "the storage account name must",
	"AccountName=abc;AccountKey=c2VjcmV0!":                   "the account key is not",
	"AccountName=abc;SharedAccessSignature=c2VjcmV0":         "the SAS token must",
	"AccountName=abc;SharedAccessSignature=sig=c2VjcmV0%":    "the SAS token must",
	"BlobEndpoint=https://host/AccountKey=c2VjcmV0":          "the endpoint must",
	"BlobEndpoint=https://me:c2VjcmV0@host":                  "the endpoint must",
	"AccountName=abc;EndpointSuffix=net AccountKey=c2VjcmV0": "the endpoint must",
}

func TestAzureConnectionStringParsing(t *testing.T) {
	for text, want := range azureConnections {
		t.Setenv("AZURE_STORAGE_CONNECTION_STRING", text)
		a, err := azureAccountFromEnv()
		if err != nil {
			if !strings.HasPrefix(err.Error(), "invalid AZURE_STORAGE_CONNECTION_STRING: "+want) || strings.Contains(strings.ToLower(err.Error()), "c2vjcmv0") {
				t.Errorf("%q: %v, want %s", text, err, want)
			}
		} else if got := fmt.Sprintf("%s %s %s", a.name, a.key, a.url("c", "k", nil)); got != want || a.usesTokens {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}

func TestAzureAccountFromEnv(t *testing.T) {
	s := New(remote.Network.Client)
	t.Setenv("AZURE_STORAGE_ACCOUNT_NAME", "abc")
	if a, err := azureAccountFromEnv(); err != nil || !a.usesTokens || s.Identity() != "https://abc.blob.core.windows.net" {
		t.Errorf("got account %+v and error %v, want account abc with token authentication", a, err)
	}
	t.Setenv("AZURE_STORAGE_ACCESS_KEY", "no key")
	_, err := azureAccountFromEnv()
	const want = "invalid Azure settings: the account key is not valid base64; check AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCESS_KEY"
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("the error lacks %q: %v", want, err)
	}
}

// FuzzAzureConnectionString checks that parse errors never leak a secret from the connection string, and that any
// blob name survives URL encoding unchanged.
func FuzzAzureConnectionString(f *testing.F) {
	for text := range azureConnections {
		f.Add(text, "a b+%2F#?é/")
	}
	f.Fuzz(func(t *testing.T, text, key string) {
		const secret = "U2VjcmV0IQ=="
		if _, err := parseAzureConnection(text + secret); err != nil && strings.Contains(strings.ToLower(err.Error()), strings.ToLower(secret[:8])) {
			t.Errorf("the error quotes the text: %v", err)
		}
		a, err := parseAzureConnection(text)
		if err != nil || key == "" {
			return
		}
		u, err := url.Parse(a.url("c", key, url.Values{"prefix": {key}}))
		if err != nil || !strings.HasSuffix(u.Path, "/c/"+key) || u.Query().Get("prefix") != key || u.Query().Get("sig") != a.sas.Get("sig") {
			t.Errorf("%q is at %v: %v", key, u, err)
		}
	})
}

// If a request is denied in the same second in which its SAS token expires, the error must say that the token
// expired. This happens when a token expires during a write.
func TestAzureReportsJustExpiredSASToken(t *testing.T) {
	now := time.Now().UTC().Truncate(time.Second)
	account := azureAccount{sas: url.Values{"se": {now.Format(time.RFC3339)}}}
	header := http.Header{"Date": {now.Format(http.TimeFormat)}}
	advice := account.accessDeniedAdvice(&remote.StatusError{Status: http.StatusForbidden}, azureCall{method: http.MethodPut}, header)
	if !strings.Contains(advice, "the SAS token expired") {
		t.Errorf("the advice is %q", advice)
	}
}
