//go:build !nocloud

package azure_test

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/azure"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// The tests in this file simulate documented Azure responses that the Azurite emulator does not produce.

// azureErrorHandler returns a handler that responds with the given HTTP status and Azure error code.
func azureErrorHandler(status int, code string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Ms-Error-Code", code)
		w.WriteHeader(status)
	}
}

func TestAzureListingParsing(t *testing.T) {
	blob := func(name, properties string) string {
		return "<Blob>" + name + "<Properties><Etag>0x8D1</Etag><Content-Length>0</Content-Length>" + properties + "</Properties><Metadata/></Blob>"
	}
	pages := map[string][2]string{
		"":          {"", "2!a+b/c=="},
		"2!a+b/c==": {blob("<Name>a %41+&amp; </Name>", "") + blob("<Name>dir</Name>", "<ResourceType>directory</ResourceType>"), "last"},
		"last":      {blob(`<Name Encoded="true">dir%2F%EF%BF%BF%2B</Name>`, "<ResourceType>file</ResourceType>"), ""},
	}
	synctest.Test(t, func(t *testing.T) {
		sourcetest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			page := pages[r.FormValue("marker")]
			fmt.Fprintf(w, "\ufeff<?xml version=\"1.0\" encoding=\"utf-8\"?><EnumerationResults><Blobs>%s</Blobs><NextMarker>%s</NextMarker></EnumerationResults>", page[0], page[1])
		}))
		testserver.UseAzure(t, "http://store.test")
		files, err := source.Objects(t.Context(), "az://bkt/")
		var got []string
		for _, f := range files {
			got = append(got, f.Name, f.Tag)
		}
		if want := []string{"az://bkt/a %41+& ", "0x8D1", "az://bkt/dir/\uffff+", "0x8D1"}; err != nil || !slices.Equal(got, want) {
			t.Errorf("%q, want %q: %v", got, want, err)
		}
	})
	for _, answer := range []string{"", "<html></html>", "<EnumerationResults><Blobs>", "<EnumerationResults><Blobs><Blob><Name>a</Name></Blob></Blobs></EnumerationResults>"} {
		if p, err := azure.ParseAzureListing([]byte(answer)); err == nil {
			t.Errorf("%q was parsed as %+v, want an error", answer, p)
		}
	}
}

func TestAzureErrorMessagesAndRetries(t *testing.T) {
	const key, sas = "AccountKey=" + testserver.AzureKey, "SharedAccessSignature=se=2999-01-01&sig=a"
	for _, c := range []struct {
		credentials string
		status      int
		code, want  string
		retried     bool
	}{
		{"", 401, "NoAuthenticationInformation", "add AccountKey or SharedAccessSignature", false},
		{"", 404, "ResourceNotFound", "no credentials found", false},
		{"", 409, "PublicAccessNotPermitted", "no credentials found", false},
		{key, 403, "AuthorizationFailure", "firewall", false},
		{key, 403, "KeyBasedAuthenticationNotPermitted", "az login", false},
		{key, 403, "AccountIsDisabled", "subscription", false},
		{key, 404, "ResourceNotFound", "no such account or container", false},
		{key, 409, "BlobImmutableDueToPolicy", "read-only", false},
		{key, 400, "Md5Mismatch", "corrupted", true},
		{key, 503, "ServerBusy", "ServerBusy", true},
		{key, 500, "OperationTimedOut", "OperationTimedOut", true},
		{sas, 403, "AuthenticationFailed", "generate a new one", false},
		{sas, 403, "AuthorizationPermissionMismatch", "has the permissions r, l, c, w and d", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, _ := sourcetest.Serve(t, azureErrorHandler(c.status, c.code))
			t.Setenv("AZURE_STORAGE_CONNECTION_STRING", "AccountName=tests;BlobEndpoint=http://store.test;"+c.credentials)
			err := source.Create(t.Context(), "az://bkt/x", sourcetest.SectionOf(nil))
			sourcetest.WantError(t, err, "az://bkt/x", c.want)
			if requests := len(s.Requests("")); requests > 1 != c.retried {
				t.Errorf("%s: got %d requests, want retries: %t", c.code, requests, c.retried)
			}
			if _, _, err := source.Get(t.Context(), "az://bkt/x"); errors.Is(err, fs.ErrNotExist) {
				t.Errorf("%s is taken for a missing blob", c.code)
			}
		})
	}
}

func TestAzureReportsClockSkew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := sourcetest.Serve(t, azureErrorHandler(403, "AuthenticationFailed"))
		s.SetFault(testserver.Hook(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Date", time.Now().Add(time.Hour).UTC().Format(http.TimeFormat))
		}))
		testserver.UseAzure(t, "http://store.test")
		_, err := source.List(t.Context(), "az://bkt/")
		sourcetest.WantError(t, err, "clock is off by 1h")
	})
}

// A wrong Content-MD5 header fails the download, but a header that is too long to be an MD5 hash is ignored.
func TestAzureVerifiesContentMD5(t *testing.T) {
	for sum, damaged := range map[string]bool{strings.Repeat("A", 22) + "==": true, strings.Repeat("A", 43) + "=": false} {
		synctest.Test(t, func(t *testing.T) {
			sourcetest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-MD5", sum)
				fmt.Fprint(w, "content")
			}))
			testserver.UseAzure(t, "http://store.test")
			if _, _, err := source.Get(t.Context(), "az://bkt/x"); err != nil != damaged {
				t.Errorf("Content-MD5 %s: got error %v, want failure: %t", sum, err, damaged)
			}
		})
	}
}

// A missing or misspelled account name, or a host name in place of the container, must cause a descriptive error. The
// in-memory network resolves only store.test.
func TestAzureReportsInvalidAccountNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sourcetest.Serve(t, nil)
		_, err := source.List(t.Context(), "az://bkt/x")
		sourcetest.WantError(t, err, "az://bkt/x", "set AZURE_STORAGE_ACCOUNT")
		t.Setenv("AZURE_STORAGE_CONNECTION_STRING", "AccountName=typo;EndpointSuffix=test;SharedAccessSignature=sig=a")
		_, err = source.List(t.Context(), "az://bkt/x")
		sourcetest.WantError(t, err, "az://bkt/x", "cannot reach the Azure storage account", "typo.blob.test")
		_, err = source.List(t.Context(), "az://account.blob.test/bkt/x")
		sourcetest.WantError(t, err, "use az://container/path")
	})
}
