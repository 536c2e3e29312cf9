//go:build !nocloud

package sourcetest

import (
	"os"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"golang.org/x/oauth2"

	"github.com/shardfeed/shardfeed/internal/storage/source/azure"
	"github.com/shardfeed/shardfeed/internal/storage/source/gcs"
)

// init prevents tests that import this package from using the user's Azure account or the real credential chain,
// which contacts metadata and login servers.
func init() {
	azure.Chain = func() (azcore.TokenCredential, error) { panic("the test must call useChain") }
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AZURE_") {
			os.Unsetenv(name)
		}
	}
	os.Setenv("AZURE_CONFIG_DIR", os.DevNull)
}

// init prevents tests from contacting Google or its metadata server, and from using the user's Google credentials.
func init() {
	gcs.Endpoint = ""
	gcs.Metadata = func() (*oauth2.Token, error) { panic("tests must not contact the metadata server") }
	os.Setenv("CLOUDSDK_CONFIG", os.DevNull)
	for _, name := range []string{"GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_CLOUD_QUOTA_PROJECT", "GOOGLE_CLOUD_UNIVERSE_DOMAIN", "STORAGE_EMULATOR_HOST"} {
		os.Unsetenv(name)
	}
}
