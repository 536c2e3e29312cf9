package testserver

import (
	"bufio"
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// The account that Azurite serves. The key is the base64 of "the key of the tests' account".
const (
	AzureAccount = "tests"
	AzureKey     = "dGhlIGtleSBvZiB0aGUgdGVzdHMnIGFjY291bnQ="
)

// StartAzurite creates an empty container in Azurite, the Azure Storage emulator, and returns its URL, such as
// az://bucket1. It sets environment variables, so the test cannot be parallel.
func StartAzurite(t testing.TB) string {
	t.Helper()
	UseAzure(t, AzuriteURL(t))
	container := newBucketName()
	PutAzurite(t, container+"?restype=container", nil, nil)
	return "az://" + container
}

// UseAzure directs az:// requests to server, authenticated with AzureKey, until the test ends.
func UseAzure(t T, server string) {
	t.Setenv("AZURE_STORAGE_CONNECTION_STRING", fmt.Sprintf("AccountName=%s;AccountKey=%s;BlobEndpoint=%s/%[1]s", AzureAccount, AzureKey, server))
}

// AzuriteURL starts Azurite if necessary, and returns its URL. Startup takes seconds, so all tests in a process share
// one instance.
func AzuriteURL(t testing.TB) string {
	t.Helper()
	needs.Unix(t, "a POSIX shell to run Azurite")
	lookPath(t, "azurite-blob", "npm install --global azurite@3.38.0")
	address, err := azurite()
	if err != nil {
		t.Fatal(err)
	}
	return address
}

// azuriteInput is the standard input of the shell that runs Azurite. It closes when this process exits or is killed,
// and the shell then stops Azurite.
var azuriteInput io.Closer

var azurite = sync.OnceValues(func() (string, error) {
	const script = `azurite-blob "$@" 2>&1 & exec >&-; read -r line; kill -9 $!; wait`
	cmd := exec.Command("sh", "-c", script, "sh",
		"--blobHost", "127.0.0.1", "--blobPort", "0", "--disableTelemetry", "--inMemoryPersistence", "--silent")
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "AZURITE_ACCOUNTS=" + AzureAccount + ":" + AzureKey}
	var err error
	if azuriteInput, err = cmd.StdinPipe(); err != nil {
		return "", err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return "", err
	}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	var printed []string
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if _, address, ok := strings.Cut(lines.Text(), "listens on "); ok {
			go io.Copy(io.Discard, output)
			return address, nil
		}
		printed = append(printed, lines.Text())
	}
	azuriteInput.Close()
	cmd.Wait()
	return "", fmt.Errorf("azurite-blob exited unexpectedly:\n%s", strings.Join(printed, "\n"))
})

// AzureSAS returns a SAS token for all containers of AzureAccount. Permissions are letters, such
// as "rl" to read and list.
func AzureSAS(permissions string, expiry time.Time) string {
	const services, resources, version = "b", "co", "2019-12-12"
	end := expiry.UTC().Format(time.RFC3339)
	key, _ := base64.StdEncoding.DecodeString(AzureKey)
	mac := hmac.New(sha256.New, key)
	for _, field := range []string{AzureAccount, permissions, services, resources, "", end, "", "", version} {
		fmt.Fprintln(mac, field)
	}
	signature := base64.StdEncoding.EncodeToString(mac.Sum(nil))
	return url.Values{"sp": {permissions}, "ss": {services}, "srt": {resources}, "se": {end}, "sv": {version}, "sig": {signature}}.Encode()
}

// PutAzurite sends a PUT request to Azurite. path must be URL-escaped and start with the container name. It may
// include a query.
func PutAzurite(t testing.TB, path string, header http.Header, content []byte) {
	t.Helper()
	req, err := http.NewRequest(http.MethodPut, AzuriteURL(t)+"/"+AzureAccount+"/"+path, bytes.NewReader(content))
	if err != nil {
		t.Fatal(err)
	}
	req.URL.RawQuery = strings.TrimPrefix(req.URL.RawQuery+"&"+AzureSAS("rwdlc", time.Now().Add(time.Hour)), "&")
	req.Header.Set("X-Ms-Blob-Type", "BlockBlob")
	for name, values := range header {
		req.Header[name] = values
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode >= 300 {
		body, _ := io.ReadAll(resp.Body)
		t.Fatalf("PUT %s: %s: %s", path, resp.Status, body)
	}
}
