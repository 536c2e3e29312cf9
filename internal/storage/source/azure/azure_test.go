//go:build !nocloud

package azure_test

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

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// startAzure creates an empty container in the Azurite emulator, and routes requests to it through a proxy. It
// returns the container's URL, with a trailing slash, and the proxy.
func startAzure(t *testing.T) (root string, proxy *testserver.Server) {
	root = testserver.StartAzurite(t) + "/"
	proxy = testserver.Proxy(t, testserver.AzuriteURL(t))
	sourcetest.Connect(t, proxy.URL, nil)
	testserver.UseAzure(t, proxy.URL)
	remote.Network.UploadPartSize = 300 << 10
	return root, proxy
}

// setAccountEnv configures the Azure account with individual environment variables instead of a connection string.
// variables lists additional names and values, alternating.
func setAccountEnv(t *testing.T, server string, variables ...string) {
	t.Setenv("AZURE_STORAGE_CONNECTION_STRING", "")
	t.Setenv("AZURE_STORAGE_ACCOUNT", testserver.AzureAccount)
	t.Setenv("AZURE_STORAGE_SERVICE_ENDPOINT", server+"/"+testserver.AzureAccount)
	for i := 0; i < len(variables); i += 2 {
		t.Setenv(variables[i], variables[i+1])
	}
}

func isAzureListing(r *http.Request) bool { return r.URL.Query().Get("comp") == "list" }

func TestAzuriteConformance(t *testing.T) {
	root, _ := startAzure(t)
	container, _ := remote.SplitURL(root)
	sourcetest.TestBackend(t, root, true, func(name string, content []byte) {
		path := &url.URL{Path: container + "/" + name}
		testserver.PutAzurite(t, path.EscapedPath(), nil, content)
	})
	sourcetest.TestWrites(t, root)
	sourcetest.TestUncleanKeys(t, root, "/b.bin", "sub//b.bin", "b.bin/") // blob names cannot contain . or .. segments
	sourcetest.TestRace(t, root+"small", 10)
	sourcetest.TestRace(t, root+"blocks", int(remote.Network.UploadPartSize)+1)
}

// The Azure backend must pass the conformance suite when every third request fails and listing pages are short. The
// test uses a SAS token, which stays valid when the proxy adds a page size to the query.
func TestAzuriteConformanceWithFaults(t *testing.T) {
	root, proxy := startAzure(t)
	setAccountEnv(t, proxy.URL, "AZURE_STORAGE_SAS_TOKEN", "?"+testserver.AzureSAS("rlcwd", time.Now().Add(time.Hour)))
	spoil := sourcetest.FailEveryThird(isAzureListing)
	proxy.SetFault(func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		if isAzureListing(r) {
			r.URL.RawQuery += "&maxresults=3"
		}
		return spoil(i, w, r)
	})
	sourcetest.TestBackend(t, root, true, sourcetest.Putter(t, root))
	sourcetest.TestWrites(t, root)
}

// If another writer stores the blob just before the block list is committed, Create and Replace must return
// fs.ErrExist and leave that writer's content intact.
func TestAzuriteDetectsConcurrentWriter(t *testing.T) {
	root, proxy := startAzure(t)
	ours, theirs := sourcetest.Content("ours", 700<<10), sourcetest.Content("theirs", 700<<10)
	container, _ := remote.SplitURL(root)
	isList := func(r *http.Request) bool { return r.URL.Query().Get("comp") == "blocklist" }
	proxy.SetFault(testserver.If(isList, testserver.Hook(func(http.ResponseWriter, *http.Request) {
		testserver.PutAzurite(t, container+"/x", nil, theirs)
	})))
	if err := source.Create(t.Context(), root+"x", sourcetest.SectionOf(ours)); !errors.Is(err, fs.ErrExist) {
		t.Errorf("the second writer gets %v", err)
	}
	if err := source.Replace(t.Context(), sourcetest.List(t, root+"x"), sourcetest.SectionOf(ours)); !errors.Is(err, fs.ErrExist) {
		t.Errorf("a blob that changes meanwhile is replaced: %v", err)
	}
	sourcetest.CheckReads(t, sourcetest.List(t, root+"x"), theirs)
}

func TestAzuriteRejectsCorruptUploads(t *testing.T) {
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
	for _, size := range []int{10, int(remote.Network.UploadPartSize) + 10} {
		sourcetest.WantError(t, source.Create(t.Context(), root+"x", sourcetest.SectionOf(sourcetest.Content("x", size))), root+"x", "400")
	}
	if files, err := source.Objects(t.Context(), root); err != nil || len(files) > 0 {
		t.Errorf("%v are stored: %v", files, err)
	}
}

// Directory marker blobs are omitted from listings. Reading an archived blob, or creating a blob with an invalid
// name, returns a descriptive error.
func TestAzuriteSpecialBlobs(t *testing.T) {
	root, _ := startAzure(t)
	container, _ := remote.SplitURL(root)
	want := sourcetest.Content("a", 10)
	testserver.PutAzurite(t, container+"/dir", http.Header{"x-ms-meta-hdi_isfolder": {"true"}}, nil)
	testserver.PutAzurite(t, container+"/dir/sub", http.Header{"x-ms-meta-Hdi_isfolder": {"true"}}, nil)
	testserver.PutAzurite(t, container+"/dir/sub/a", nil, want)
	for _, path := range []string{"dir", "dir/", "d*", "dir/sub"} {
		sourcetest.CheckReads(t, sourcetest.List(t, root+path), want)
	}

	archived := sourcetest.List(t, root+"dir/sub/a")
	testserver.PutAzurite(t, container+"/dir/sub/a?comp=tier", http.Header{"X-Ms-Access-Tier": {"Archive"}}, nil)
	_, _, err := source.Get(t.Context(), archived.Name)
	sourcetest.WantError(t, err, archived.Name, "archive tier", "set-tier")

	for _, name := range []string{`a\b`, "a/../b", "./b"} {
		sourcetest.WantError(t, source.Create(t.Context(), root+name, sourcetest.SectionOf(want)), root+name, "invalid blob name")
	}
}

func TestAzuriteKeyAndSASAuthentication(t *testing.T) {
	root, proxy := startAzure(t)
	sourcetest.Putter(t, root)("x", []byte("content"))
	const wrongKey = "d3JvbmcgYnV0IHNlY3JldA=="
	later := time.Now().Add(time.Hour)
	forged := strings.Replace(testserver.AzureSAS("rl", later), "sp=rl", "sp=rwdl", 1)
	for _, c := range []struct {
		variable, value string
		read, write     string // substrings of the expected errors; "" means success
	}{
		{"AZURE_STORAGE_KEY", testserver.AzureKey, "", ""},
		{"AZURE_STORAGE_ACCOUNT_KEY", wrongKey, "AZURE_STORAGE_ACCOUNT_KEY contains a current key", "contains a current key"},
		{"AZURE_STORAGE_SAS_KEY", testserver.AzureSAS("rl", later), "", "do not have write permission: check that the SAS token in AZURE_STORAGE_SAS_KEY"},
		{"AZURE_STORAGE_SAS_TOKEN", testserver.AzureSAS("rwdl", time.Unix(1e9, 0)), "expired at 2001-09-09T01:46:40Z", "set a new one in"},
		{"AZURE_STORAGE_SAS_TOKEN", forged, "SAS token in AZURE_STORAGE_SAS_TOKEN", "SAS token in"},
		{"AZURE_STORAGE_KEY", "", "no credentials found", "no credentials found"},
	} {
		t.Run(c.variable, func(t *testing.T) {
			setAccountEnv(t, proxy.URL, c.variable, c.value)
			_, listed := source.List(t.Context(), root)
			_, _, got := source.Get(t.Context(), root+"x")
			written := source.Create(t.Context(), root+"new", sourcetest.SectionOf(nil))
			for i, err := range []error{listed, got, written} {
				if want := []string{c.read, c.read, c.write}[i]; want != "" {
					sourcetest.WantError(t, err, root, want)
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

func TestAzuritePublicContainerNeedsNoCredentials(t *testing.T) {
	_, proxy := startAzure(t)
	name := fmt.Sprint("public", time.Now().UnixNano())
	testserver.PutAzurite(t, name+"?restype=container", http.Header{"X-Ms-Blob-Public-Access": {"container"}}, nil)
	testserver.PutAzurite(t, name+"/train/x", nil, []byte("content"))
	setAccountEnv(t, proxy.URL)
	sourcetest.CheckReads(t, sourcetest.List(t, "az://"+name+"/train"), []byte("content"))
}

// Keys and signatures must not appear in errors, warnings or cache files, even if the server echoes signatures in its
// responses.
func TestAzureDoesNotLeakSecrets(t *testing.T) {
	root, proxy := startAzure(t)
	sourcetest.Putter(t, root)("x", []byte("content"))
	for variable, value := range map[string]string{
		"AZURE_STORAGE_KEY":       testserver.AzureKey,
		"AZURE_STORAGE_SAS_TOKEN": testserver.AzureSAS("rlcwd", time.Now().Add(time.Hour)),
	} {
		t.Run(variable, func(t *testing.T) {
			setAccountEnv(t, proxy.URL, variable, value)
			var mu sync.Mutex
			secrets := []string{value}
			var shown []string
			cache := t.TempDir()
			ctx := source.With(t.Context(), cache, func(warning string) { shown = append(shown, warning) })
			defer source.Release(ctx)
			proxy.SetFault(nil)
			if _, err := source.List(ctx, root); err != nil {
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
				_, listed := source.List(ctx, root)
				_, _, got := source.Get(ctx, root+"x")
				for _, err := range []error{listed, got, source.Create(ctx, root+"y", sourcetest.SectionOf(nil))} {
					sourcetest.WantError(t, err, root)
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
