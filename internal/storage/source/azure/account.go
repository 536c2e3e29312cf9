//go:build !nocloud

package azure

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

const (
	azureConnectionVariable = "AZURE_STORAGE_CONNECTION_STRING"
	azureSuffix             = "core.windows.net"

	// UseDevelopmentStorage=true stands for these values, which Microsoft publishes for its emulator.
	emulatorConnectionString = "AccountName=devstoreaccount1;BlobEndpoint=http://127.0.0.1:10000/devstoreaccount1;" +
		"AccountKey=Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw=="
)

// The account name and endpoint appear in error messages. Validating them with these patterns keeps a secret from
// being printed if the user put it in the wrong setting.
var (
	accountNamePattern = lazy.Regexp(`^[a-z0-9]{3,24}$`)
	endpointPattern    = lazy.Regexp(`^https?://([\w.-]+|\[[0-9a-fA-F:]+\])(:\d{1,5})?(/[\w.-]+)*$`)
)

// azureAccount describes an Azure storage account and its credentials. At most one of key, sas and usesTokens is set.
type azureAccount struct {
	name          string // may be "" if there is no key
	endpoint      string // service URL, without a trailing slash
	key           []byte
	sas           url.Values
	usesTokens    bool   // whether to authenticate with access tokens; see newCredential
	credentialVar string // the environment variable expected to supply the key or SAS token
}

// azureSettings holds the user's account settings before validation.
type azureSettings struct {
	name, endpoint, protocol, suffix, key, sas string
}

// azureAccountFromEnv builds an account from the environment variables used by the Azure CLI and by the adlfs and
// object_store libraries. Its errors mention variable names, but never their values.
func azureAccountFromEnv() (*azureAccount, error) {
	if _, text := firstEnvVar(azureConnectionVariable); text != "" {
		account, err := parseAzureConnection(text)
		if err != nil {
			return nil, fmt.Errorf("invalid %s: %w; copy the connection string again, and quote it in the shell",
				azureConnectionVariable, err)
		}
		return account, nil
	}
	nameVariable, name := firstEnvVar("AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME")
	endpointVariable, endpoint := endpointFromEnv(name)
	keyVariable, key := firstEnvVar("AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_ACCESS_KEY", "AZURE_STORAGE_MASTER_KEY")
	sasVariable, sas := firstEnvVar("AZURE_STORAGE_SAS_TOKEN", "AZURE_STORAGE_SAS_KEY")
	if name == "" && (endpoint == "" || key != "") {
		return nil, errors.New("az:// URLs require a storage account; set AZURE_STORAGE_ACCOUNT or " + azureConnectionVariable)
	}
	if endpoint == "" {
		if setting := otherCloudSetting(); setting != "" {
			return nil, fmt.Errorf("%s selects a cloud other than Azure's public one, so the storage account's address is unknown; "+
				"set AZURE_STORAGE_SERVICE_ENDPOINT to its blob endpoint, such as https://account.blob.core.usgovcloudapi.net", setting)
		}
	}
	account, err := azureSettings{name: name, endpoint: endpoint, key: key, sas: sas}.toAccount()
	if err != nil {
		used := strings.Fields(strings.Join([]string{nameVariable, endpointVariable, keyVariable, sasVariable}, " "))
		return nil, fmt.Errorf("invalid Azure settings: %w; check %s", err, strings.Join(used, " and "))
	}
	account.credentialVar = cmp.Or(keyVariable, sasVariable)
	account.usesTokens = account.key == nil && account.sas == nil
	return account, nil
}

// firstEnvVar returns the name and value of the first nonempty environment variable in names.
func firstEnvVar(names ...string) (name, value string) {
	for _, name := range names {
		if value := strings.TrimSpace(os.Getenv(name)); value != "" {
			return name, value
		}
	}
	return "", ""
}

// parseAzureConnection parses a connection string, such as AccountName=a;AccountKey=b.
func parseAzureConnection(text string) (*azureAccount, error) {
	var s azureSettings
	if err := s.parse(text); err != nil {
		return nil, err
	}
	account, err := s.toAccount()
	if err != nil {
		return nil, err
	}
	account.credentialVar = azureConnectionVariable
	return account, nil
}

func (s *azureSettings) parse(text string) error {
	for i, field := range strings.Split(text, ";") {
		name, value, isPair := strings.Cut(field, "=")
		name = strings.ToLower(strings.TrimSpace(name))
		value = strings.TrimSpace(value)
		switch {
		case name == "" && !isPair:
		case value == "":
			return fmt.Errorf("connection string field %d is not of the form Name=value", i+1)
		case name == "accountname":
			s.name = value
		case name == "accountkey":
			s.key = value
		case name == "sharedaccesssignature":
			s.sas = value
		case name == "blobendpoint":
			s.endpoint = value
		case name == "defaultendpointsprotocol":
			s.protocol = strings.ToLower(value)
		case name == "endpointsuffix":
			s.suffix = value
		case name == "usedevelopmentstorage" && strings.EqualFold(value, "true"):
			var emulator azureSettings
			if err := emulator.parse(emulatorConnectionString); err != nil {
				return err
			}
			s.name = cmp.Or(s.name, emulator.name)
			s.endpoint = cmp.Or(s.endpoint, emulator.endpoint)
			s.key = cmp.Or(s.key, emulator.key)
		case strings.HasSuffix(name, "endpoint"): // ignore queue, table, file and secondary endpoints
		default:
			return fmt.Errorf("connection string field %d must be one of AccountName, AccountKey, SharedAccessSignature, "+
				"BlobEndpoint, "+
				"DefaultEndpointsProtocol, EndpointSuffix or UseDevelopmentStorage=true", i+1)
		}
	}
	return nil
}

// toAccount validates the settings and returns the account they describe. A key takes precedence over a SAS token.
func (s azureSettings) toAccount() (*azureAccount, error) {
	if s.name == "" && (s.endpoint == "" || s.key != "") {
		return nil, errors.New("the storage account name is missing")
	}
	if s.name != "" && !accountNamePattern().MatchString(s.name) {
		return nil, errors.New("the storage account name must be 3 to 24 lowercase letters and digits")
	}
	defaultEndpoint := cmp.Or(s.protocol, "https") + "://" + s.name + ".blob." + cmp.Or(s.suffix, azureSuffix)
	endpoint, query, _ := strings.Cut(cmp.Or(s.endpoint, defaultEndpoint), "?") // URLs from the Azure portal include a SAS token
	a := &azureAccount{name: s.name, endpoint: strings.TrimRight(endpoint, "/")}
	if _, err := url.Parse(a.endpoint); err != nil || !endpointPattern().MatchString(a.endpoint) {
		return nil, errors.New("the endpoint must be a URL like https://account.blob." + azureSuffix)
	}
	var err error
	if s.key != "" {
		a.key, err = base64.StdEncoding.DecodeString(s.key)
		if err != nil {
			return nil, errors.New("the account key is not valid base64")
		}
	} else if sas := cmp.Or(s.sas, query); sas != "" {
		a.sas, err = url.ParseQuery(strings.TrimPrefix(sas, "?"))
		if err != nil || a.sas.Get("sig") == "" {
			return nil, errors.New("the SAS token must be a query string with a signature, like sv=...&sig=...&sp=rl")
		}
		a.sas.Set("sig", strings.ReplaceAll(a.sas.Get("sig"), " ", "+")) // restore unescaped + signs in the base64
	}
	return a, nil
}

// url returns the URL of a blob, or of the container if key is "". It includes the SAS token, if any.
func (a *azureAccount) url(container, key string, query url.Values) string {
	path := container
	if key != "" {
		path += "/" + key
	}
	address := a.endpoint + "/" + strings.ReplaceAll(url.QueryEscape(path), "%2F", "/")
	if parameters := strings.Trim(query.Encode()+"&"+a.sas.Encode(), "&"); parameters != "" {
		address += "?" + parameters
	}
	return strings.ReplaceAll(address, "+", "%20") // after escaping, every + represents a space
}
