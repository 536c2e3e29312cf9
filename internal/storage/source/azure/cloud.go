//go:build !nocloud

package azure

import (
	"cmp"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Account names are unique only within one Azure cloud. If the user works in another cloud, such as Azure Government,
// the default endpoint belongs to a stranger's account, and must not receive the user's credentials.

var publicLoginHosts = []string{"login.microsoftonline.com", "login.microsoft.com", "login.windows.net", "sts.windows.net"}

// authorityFromEnv returns the variable that sets the login server, and that server's URL. Both are "" by default.
func authorityFromEnv() (variable, address string) {
	variable, address = firstEnvVar("AZURE_STORAGE_AUTHORITY_HOST", "AZURE_AUTHORITY_HOST")
	if address != "" && !strings.Contains(address, "://") {
		address = "https://" + address
	}
	return variable, address
}

// otherCloudSetting returns the name of a setting that selects a cloud other than the public one, or "" if there is
// none.
func otherCloudSetting() string {
	if usesFabric, _ := strconv.ParseBool(os.Getenv("AZURE_USE_FABRIC_ENDPOINT")); usesFabric {
		return "AZURE_USE_FABRIC_ENDPOINT"
	}
	if variable, address := authorityFromEnv(); variable != "" && !isPublicLogin(address) {
		return variable
	}
	setting, cloud := firstEnvVar("AZURE_CLOUD_NAME")
	if cloud == "" {
		setting, cloud = "the Azure CLI's configuration file", cliCloudName()
	}
	if cloud != "" && !strings.EqualFold(cloud, "AzureCloud") {
		return setting
	}
	return ""
}

// isPublicLogin reports whether address is the URL of a global or regional login server of the public cloud.
func isPublicLogin(address string) bool {
	u, err := url.Parse(strings.ToLower(address))
	return err == nil && slices.ContainsFunc(publicLoginHosts, func(host string) bool { return strings.HasSuffix("."+u.Hostname(), "."+host) })
}

// cliCloudNames caches the results of cliCloudName by configuration file, because every request needs one.
var cliCloudNames sync.Map

// cliCloudName returns the cloud that was selected with az cloud set, or "" if there is none.
func cliCloudName() string {
	home, _ := os.UserHomeDir() // without a home directory, there is no default configuration
	file := slashpath.Join(cmp.Or(os.Getenv("AZURE_CONFIG_DIR"), slashpath.Join(home, ".azure")), "config")
	if name, ok := cliCloudNames.Load(file); ok {
		return name.(string)
	}
	section, name := "", ""
	for line := range strings.Lines(strings.TrimPrefix(remote.ReadText(file), "\ufeff")) {
		key, value, _ := strings.Cut(line, "=")
		if key = strings.TrimSpace(key); strings.HasPrefix(key, "[") {
			section = key
		} else if section == "[cloud]" && key == "name" {
			name = strings.TrimSpace(value)
		}
	}
	cliCloudNames.Store(file, name)
	return name
}

// endpointFromEnv returns the variable that sets the blob endpoint of the named account, and that endpoint. Both are
// "" by default.
func endpointFromEnv(account string) (variable, endpoint string) {
	if variable, endpoint = firstEnvVar("AZURE_STORAGE_SERVICE_ENDPOINT", "AZURE_STORAGE_ENDPOINT"); endpoint != "" {
		return variable, endpoint
	}
	// The object_store library also reads this variable, but it often refers to another service, such as Azure OpenAI.
	variable, endpoint = firstEnvVar("AZURE_ENDPOINT")
	u, err := url.Parse(endpoint)
	if err != nil {
		return "", ""
	}
	u.Host = strings.Replace(u.Host, ".dfs.", ".blob.", 1)
	isEmulator := account != "" && strings.Trim(u.Path, "/") == account
	if !strings.Contains(u.Host, ".blob.") && !isEmulator {
		return "", ""
	}
	return variable, u.String()
}
