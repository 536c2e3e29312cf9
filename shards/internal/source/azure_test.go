//go:build !nocloud

package source

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"

	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// No test of this package can reach the user's account, or the real chain of credentials with its
// metadata and login servers.
func init() {
	azureChain = func() (azcore.TokenCredential, error) { panic("the test must call useChain") }
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AZURE_STORAGE_") {
			os.Unsetenv(name)
		}
	}
}

// startAzure returns the URL of an empty container of Azurite, with a final slash, and the proxy
// through which requests reach it.
func startAzure(t *testing.T) (root string, proxy *testserver.Server) {
	root = testserver.StartAzurite(t) + "/"
	proxy = testserver.Proxy(t, testserver.AzuriteURL(t))
	connect(t, proxy.URL, nil)
	testserver.UseAzure(t, proxy.URL)
	network.uploadPart = 300 << 10
	return root, proxy
}

// useAccount replaces the connection string with pairs of variables and values.
func useAccount(t *testing.T, server string, variables ...string) {
	t.Setenv("AZURE_STORAGE_CONNECTION_STRING", "")
	t.Setenv("AZURE_STORAGE_ACCOUNT", testserver.AzureAccount)
	t.Setenv("AZURE_STORAGE_SERVICE_ENDPOINT", server+"/"+testserver.AzureAccount)
	for i := 0; i < len(variables); i += 2 {
		t.Setenv(variables[i], variables[i+1])
	}
}

// wantError checks that an error has all the texts.
func wantError(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("the error lacks %q: %v", text, err)
		}
	}
}

func isAzureListing(r *http.Request) bool { return r.URL.Query().Get("comp") == "list" }

func TestAzurite(t *testing.T) {
	root, _ := startAzure(t)
	container, _ := splitURL(root)
	testBackend(t, root, true, func(name string, content []byte) {
		path := &url.URL{Path: container + "/" + name}
		testserver.PutAzurite(t, path.EscapedPath(), nil, content)
	})
	testWrites(t, root)
	testUncleanKeys(t, root, "/b.bin", "sub//b.bin", "b.bin/") // a blob can have no folder . or ..
	testRace(t, root+"small", 10)
	testRace(t, root+"blocks", int(network.uploadPart)+1)
}

// The proxy also asks for short pages, which a SAS token allows.
func TestAzuriteWithFaults(t *testing.T) {
	root, proxy := startAzure(t)
	useAccount(t, proxy.URL, "AZURE_STORAGE_SAS_TOKEN", "?"+testserver.AzureSAS("rlcwd", time.Now().Add(time.Hour)))
	spoil := everyThird(isAzureListing)
	proxy.SetFault(func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		if isAzureListing(r) {
			r.URL.RawQuery += "&maxresults=3"
		}
		return spoil(i, w, r)
	})
	testBackend(t, root, true, putter(t, root))
	testWrites(t, root)
}

// Another writer stores the blob between our blocks and their list.
func TestAzuriteBlocksOfTwoWriters(t *testing.T) {
	root, proxy := startAzure(t)
	ours, theirs := content("ours", 700<<10), content("theirs", 700<<10)
	container, _ := splitURL(root)
	isList := func(r *http.Request) bool { return r.URL.Query().Get("comp") == "blocklist" }
	proxy.SetFault(testserver.If(isList, testserver.Hook(func(http.ResponseWriter, *http.Request) {
		testserver.PutAzurite(t, container+"/x", nil, theirs)
	})))
	if err := Create(t.Context(), root+"x", sectionOf(ours)); !errors.Is(err, fs.ErrExist) {
		t.Errorf("the second writer gets %v", err)
	}
	if err := Replace(t.Context(), list(t, root+"x"), sectionOf(ours)); !errors.Is(err, fs.ErrExist) {
		t.Errorf("a blob that changes meanwhile is replaced: %v", err)
	}
	read(t, list(t, root+"x"), theirs)
}

func TestAzuriteRefusesDamagedUploads(t *testing.T) {
	root, proxy := startAzure(t)
	isUpload := func(r *http.Request) bool {
		return r.Method == http.MethodPut && r.URL.Query().Get("comp") != "blocklist"
	}
	proxy.SetFault(testserver.If(isUpload, testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if len(body) > 0 {
			body[0] ^= 1
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
	})))
	for _, size := range []int{10, int(network.uploadPart) + 10} {
		wantError(t, Create(t.Context(), root+"x", sectionOf(content("x", size))), root+"x", "400")
	}
	if files, err := Objects(t.Context(), root); err != nil || len(files) > 0 {
		t.Errorf("%v are stored: %v", files, err)
	}
}

func TestAzuriteSpecialBlobs(t *testing.T) {
	root, _ := startAzure(t)
	container, _ := splitURL(root)
	want := content("a", 10)
	testserver.PutAzurite(t, container+"/dir", http.Header{"x-ms-meta-hdi_isfolder": {"true"}}, nil)
	testserver.PutAzurite(t, container+"/dir/sub", http.Header{"x-ms-meta-Hdi_isfolder": {"true"}}, nil)
	testserver.PutAzurite(t, container+"/dir/sub/a", nil, want)
	for _, path := range []string{"dir", "dir/", "d*", "dir/sub"} {
		read(t, list(t, root+path), want)
	}

	archived := list(t, root+"dir/sub/a")
	testserver.PutAzurite(t, container+"/dir/sub/a?comp=tier", http.Header{"X-Ms-Access-Tier": {"Archive"}}, nil)
	_, _, err := Get(t.Context(), archived.Name)
	wantError(t, err, archived.Name, "archive tier", "set-tier")

	for _, name := range []string{`a\b`, "a/../b", "./b"} {
		wantError(t, Create(t.Context(), root+name, sectionOf(want)), root+name, "choose another")
	}
}

// A token that expires during a write is refused in its last second.
func TestAzureTokenThatHasJustExpired(t *testing.T) {
	now := time.Now().UTC().Truncate(time.Second)
	account := azureAccount{sas: url.Values{"se": {now.Format(time.RFC3339)}}}
	header := http.Header{"Date": {now.Format(http.TimeFormat)}}
	advice := account.adviceRefused(&refusal{status: http.StatusForbidden}, azureCall{method: http.MethodPut}, header)
	if !strings.Contains(advice, "the SAS token expired") {
		t.Errorf("the advice is %q", advice)
	}
}

func TestAzuriteCredentials(t *testing.T) {
	root, proxy := startAzure(t)
	putter(t, root)("x", []byte("content"))
	const wrongKey = "d3JvbmcgYnV0IHNlY3JldA=="
	later := time.Now().Add(time.Hour)
	forged := strings.Replace(testserver.AzureSAS("rl", later), "sp=rl", "sp=rwdl", 1)
	for _, c := range []struct {
		variable, value string
		read, write     string // in the errors; "" if there is none
	}{
		{"AZURE_STORAGE_KEY", testserver.AzureKey, "", ""},
		{"AZURE_STORAGE_ACCOUNT_KEY", wrongKey, "AZURE_STORAGE_ACCOUNT_KEY has a current key", "has a current key"},
		{"AZURE_STORAGE_SAS_KEY", testserver.AzureSAS("rl", later), "", "may not write it: check that the SAS token in AZURE_STORAGE_SAS_KEY"},
		{"AZURE_STORAGE_SAS_TOKEN", testserver.AzureSAS("rwdl", time.Unix(1e9, 0)), "expired at 2001-09-09T01:46:40Z", "put a new one in"},
		{"AZURE_STORAGE_SAS_TOKEN", forged, "SAS token in AZURE_STORAGE_SAS_TOKEN", "SAS token in"},
		{"AZURE_STORAGE_KEY", "", "there are no credentials", "there are no credentials"},
	} {
		t.Run(c.variable, func(t *testing.T) {
			useAccount(t, proxy.URL, c.variable, c.value)
			_, listed := List(t.Context(), root)
			_, _, got := Get(t.Context(), root+"x")
			written := Create(t.Context(), root+"new", sectionOf(nil))
			for i, err := range []error{listed, got, written} {
				if want := []string{c.read, c.read, c.write}[i]; want != "" {
					wantError(t, err, root, want)
					if !errors.Is(err, fs.ErrPermission) {
						t.Errorf("not an error of permissions: %v", err)
					}
				} else if err != nil {
					t.Error(err)
				}
			}
		})
	}
}

func TestAzuritePublicContainer(t *testing.T) {
	_, proxy := startAzure(t)
	name := fmt.Sprint("public", time.Now().UnixNano())
	testserver.PutAzurite(t, name+"?restype=container", http.Header{"X-Ms-Blob-Public-Access": {"container"}}, nil)
	testserver.PutAzurite(t, name+"/train/x", nil, []byte("content"))
	useAccount(t, proxy.URL)
	read(t, list(t, "az://"+name+"/train"), []byte("content"))
}

// The server repeats the request's secrets wherever it can.
func TestAzureKeepsSecrets(t *testing.T) {
	root, proxy := startAzure(t)
	putter(t, root)("x", []byte("content"))
	for variable, value := range map[string]string{
		"AZURE_STORAGE_KEY":       testserver.AzureKey,
		"AZURE_STORAGE_SAS_TOKEN": testserver.AzureSAS("rlcwd", time.Now().Add(time.Hour)),
	} {
		t.Run(variable, func(t *testing.T) {
			useAccount(t, proxy.URL, variable, value)
			var mu sync.Mutex
			secrets := []string{value}
			var shown []string
			cache := t.TempDir()
			ctx := With(t.Context(), cache, func(warning string) { shown = append(shown, warning) })
			defer Release(ctx)
			proxy.SetFault(nil)
			if _, err := List(ctx, root); err != nil {
				t.Fatal(err)
			}
			for _, status := range []int{307, 400, 403, 404, 409} {
				proxy.SetFault(func(_ int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
					_, signature, _ := strings.Cut(r.Header.Get("Authorization"), ":")
					signature += r.URL.Query().Get("sig")
					mu.Lock()
					secrets = append(secrets, signature, url.QueryEscape(signature))
					mu.Unlock()
					w.Header().Set("Location", proxy.URL+r.URL.String())
					w.WriteHeader(status)
					fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%[1]s</Message></Error>", signature)
					return nil
				})
				_, listed := List(ctx, root)
				_, _, got := Get(ctx, root+"x")
				for _, err := range []error{listed, got, Create(ctx, root+"y", sectionOf(nil))} {
					wantError(t, err, root)
					shown = append(shown, fmt.Sprint(err))
				}
			}
			stored := 0
			filepath.WalkDir(cache, func(path string, _ fs.DirEntry, _ error) error {
				if text, err := os.ReadFile(path); err == nil {
					shown = append(shown, path, string(text))
					stored++
				}
				return nil
			})
			if stored == 0 {
				t.Error("no listing is stored")
			}
			for _, text := range shown {
				for _, secret := range secrets {
					if strings.Contains(text, secret) {
						t.Errorf("%q is in %s", secret, text)
					}
				}
			}
		})
	}
}
