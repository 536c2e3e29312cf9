//go:build !nocloud

package azure

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
)

// newCredential returns the source of access tokens. The variables of the adlfs and object_store libraries take
// precedence over Azure's default credential chain, which does not read them. Login requests for a service principal
// from those variables are sent with client.
func newCredential(client *http.Client) (azcore.TokenCredential, error) {
	if token := accessTokenFromEnv(); token != "" {
		return fixedToken(token), nil
	}
	idVariable, id := firstEnvVar("AZURE_STORAGE_CLIENT_ID", "AZURE_CLIENT_ID")
	secretVariable, secret := firstEnvVar("AZURE_STORAGE_CLIENT_SECRET", "AZURE_CLIENT_SECRET")
	tenantVariable, tenant := firstEnvVar("AZURE_STORAGE_TENANT_ID", "AZURE_STORAGE_AUTHORITY_ID", "AZURE_TENANT_ID", "AZURE_AUTHORITY_ID")
	authorityVariable, authority := authorityFromEnv()
	isForStorage := strings.Contains(idVariable+secretVariable+tenantVariable+authorityVariable, "AZURE_STORAGE_")
	if secret == "" || !isForStorage {
		return Chain()
	}
	if id == "" || tenant == "" {
		return nil, errors.New(secretVariable + " is set, so AZURE_STORAGE_CLIENT_ID and AZURE_STORAGE_TENANT_ID are required too")
	}
	options := &azidentity.ClientSecretCredentialOptions{DisableInstanceDiscovery: true} // discovery would contact the public cloud
	options.Transport = client
	options.Cloud.ActiveDirectoryAuthorityHost = authority
	return azidentity.NewClientSecretCredential(tenant, id, secret, options)
}

// accessTokenFromEnv returns the access token in AZURE_STORAGE_TOKEN, or "" if there is none. Some programs keep a SAS
// token in that variable.
func accessTokenFromEnv() string {
	if _, token := firstEnvVar("AZURE_STORAGE_TOKEN"); !strings.Contains(token, "sig=") {
		return token
	}
	return ""
}

// fixedToken is an azcore.TokenCredential that always returns the same token. Only the server knows when it expires.
type fixedToken string

func (t fixedToken) GetToken(context.Context, policy.TokenRequestOptions) (azcore.AccessToken, error) {
	return azcore.AccessToken{Token: string(t), ExpiresOn: time.Now().Add(time.Hour)}, nil
}
