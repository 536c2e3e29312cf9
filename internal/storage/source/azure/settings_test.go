//go:build !nocloud

package azure_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/azure"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
)

// inProcess is an http.RoundTripper that calls a handler for every URL, without any connection.
type inProcess http.HandlerFunc

func (h inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	resp := w.Result()
	resp.Request = r
	return resp, nil
}

// useSettings sets the environment variables in settings, which has the form "A=1 B=2", and lets h answer all Azure
// requests.
func useSettings(t *testing.T, settings string, h inProcess) {
	sourcetest.Serve(t, http.NotFoundHandler())
	source.ObjectStores()["az"].Store = azure.New(&http.Client{Transport: h})
	for setting := range strings.FieldsSeq(settings) {
		name, value, _ := strings.Cut(setting, "=")
		t.Setenv(name, value)
	}
}

func requireToken(token string) inProcess {
	return func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Authorization"); got == "" || !strings.HasPrefix(got, "Bearer "+token) {
			azureErrorHandler(401, "InvalidAuthenticationInfo")(w, r)
		}
	}
}

const testEndpoint = "AZURE_STORAGE_SERVICE_ENDPOINT=https://store.test "

func TestAzureChoosesEndpointInTheUsersCloud(t *testing.T) {
	cliDir := t.TempDir()
	if err := os.WriteFile(filepath.Join(cliDir, "config"), []byte("[core]\nname = x\n\n[cloud]\nname = AzureChinaCloud\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const public, refused = "abc.blob.core.windows.net", ""
	for _, c := range []struct{ settings, cliDir, want string }{
		{"", "", public},
		{"AZURE_ENDPOINT=https://models.openai.test", "", public},
		{"AZURE_AUTHORITY_HOST=https://login.microsoftonline.com/", "", public},
		{"AZURE_AUTHORITY_HOST=login.windows.net", "", public},
		{"AZURE_CLOUD_NAME=AzureCloud", cliDir, public},
		{"AZURE_ENDPOINT=https://abc.blob.other.test", "", "abc.blob.other.test"},
		{"AZURE_ENDPOINT=https://abc.dfs.other.test", "", "abc.blob.other.test"},
		{"AZURE_ENDPOINT=http://127.0.0.1:10000/abc", "", "127.0.0.1:10000"},
		{"AZURE_AUTHORITY_HOST=https://login.other.test", "", refused},
		{"AZURE_STORAGE_AUTHORITY_HOST=https://login.other.test", "", refused},
		{"AZURE_CLOUD_NAME=AzureUSGovernment", "", refused},
		{"AZURE_USE_FABRIC_ENDPOINT=true", "", refused},
		{"", cliDir, refused},
	} {
		t.Run(c.settings, func(t *testing.T) {
			got := ""
			useSettings(t, "AZURE_STORAGE_ACCOUNT=abc AZURE_STORAGE_SAS_TOKEN=sig=a "+c.settings, func(_ http.ResponseWriter, r *http.Request) { got = r.URL.Host })
			if c.cliDir != "" {
				t.Setenv("AZURE_CONFIG_DIR", c.cliDir)
			}
			_, _, err := source.Get(t.Context(), "az://box/x")
			if got != c.want || (err != nil) != (c.want == refused) {
				t.Fatalf("the token was sent to %q, want %q: %v", got, c.want, err)
			}
			if err != nil {
				sourcetest.WantError(t, err, "set AZURE_STORAGE_SERVICE_ENDPOINT")
				t.Setenv("AZURE_STORAGE_SERVICE_ENDPOINT", "https://store.test")
				if _, _, err := source.Get(t.Context(), "az://box/x"); err != nil || got != "store.test" {
					t.Errorf("with an endpoint, the token was sent to %q: %v", got, err)
				}
			}
		})
	}
}

func TestAzureAdviceKeepsTheCloud(t *testing.T) {
	useSettings(t, "AZURE_STORAGE_CONNECTION_STRING=AccountName=abc;AccountKey=c2VjcmV0;EndpointSuffix=other.test",
		inProcess(azureErrorHandler(403, "KeyBasedAuthenticationNotPermitted")))
	_, _, err := source.Get(t.Context(), "az://box/x")
	sourcetest.WantError(t, err, "AZURE_STORAGE_SERVICE_ENDPOINT=https://abc.blob.other.test")
}

func TestAzureUsesStorageCredentialsBeforeTheChain(t *testing.T) {
	const principal = "AZURE_AUTHORITY_HOST=https://login.test AZURE_STORAGE_CLIENT_ID=app AZURE_STORAGE_CLIENT_SECRET=hush "
	for settings, wantErr := range map[string]string{
		"AZURE_STORAGE_TOKEN=mine":                   "",
		principal + "AZURE_STORAGE_TENANT_ID=tenant": "",
		principal + "AZURE_TENANT_ID=tenant":         "",
		principal:                                    "AZURE_STORAGE_TENANT_ID",
	} {
		t.Run(settings, func(t *testing.T) {
			chain := useFakeCredential(t)
			useSettings(t, testEndpoint+settings, func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.URL.Host != "login.test":
					requireToken("mine")(w, r)
				case r.Method == http.MethodGet:
					fmt.Fprint(w, `{"token_endpoint":"https://login.test/tenant/token","authorization_endpoint":"https://login.test/tenant/authorize",`+
						`"issuer":"https://login.test/tenant/v2.0"}`)
				case r.FormValue("client_id") == "app" && r.FormValue("client_secret") == "hush":
					fmt.Fprint(w, `{"access_token":"mine","expires_in":3600}`)
				}
			})
			_, _, err := source.Get(t.Context(), "az://box/x")
			if (err == nil) != (wantErr == "") || !strings.Contains(fmt.Sprint(err), wantErr) || chain.calls.Load() > 0 {
				t.Errorf("got error %v and %d calls of the chain, want %q and none", err, chain.calls.Load(), wantErr)
			}
		})
	}
}

func TestAzureWaitsForLoginUntilTimeout(t *testing.T) {
	for _, hadToken := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			chain, storage := useFakeCredential(t), requireToken("token")
			useSettings(t, testEndpoint, storage)
			ctx := source.WithTimeout(t.Context(), time.Hour)
			var outage error = &azidentity.AuthenticationFailedError{RawResponse: &http.Response{StatusCode: 503, Body: http.NoBody}}
			if hadToken {
				if _, _, err := source.Get(ctx, "az://box/x"); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * time.Hour)
				outage = errors.New("the login server is down")
			}
			start := time.Now()
			chain.err, chain.recovery = outage, start.Add(10*time.Minute)
			if _, _, err := source.Get(ctx, "az://box/x"); err != nil {
				t.Errorf("with an earlier token: %t: failed after %v: %v", hadToken, time.Since(start), err)
			}
		})
	}
}

// An empty blob is a folder if its metadata says so, even if no other blob is in that folder.
func TestAzureSkipsBlobsThatAreMarkedAsFolders(t *testing.T) {
	useSettings(t, testEndpoint+"AZURE_STORAGE_TOKEN=mine", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "<EnumerationResults><Blobs>")
		for _, blob := range [][3]string{{"a", "hdi_isfolder", "true"}, {"b", "is_directory", "true"}, {"c", "is_directory", "false"}} {
			fmt.Fprintf(w, "<Blob><Name>%s</Name><Properties><Content-Length>0</Content-Length><Etag>1</Etag></Properties>"+
				"<Metadata><%s>%s</%[2]s></Metadata></Blob>", blob[0], blob[1], blob[2])
		}
		fmt.Fprint(w, "</Blobs></EnumerationResults>")
	})
	files, err := source.Objects(t.Context(), "az://box/")
	if got := sourcetest.RelativeNames("az://box/", files); got != "c" || err != nil {
		t.Errorf("got %q and error %v, want only c", got, err)
	}
}
