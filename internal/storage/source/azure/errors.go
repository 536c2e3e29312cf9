//go:build !nocloud

package azure

import (
	"encoding/xml"
	"fmt"
	"net/http"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

const (
	maxClockSkew     = 15 * time.Minute // the largest clock skew that Azure accepts with an account key
	adviceAzureLogin = "run az login, or set AZURE_STORAGE_KEY, AZURE_STORAGE_SAS_TOKEN or " + azureConnectionVariable
)

var azureCodePattern = lazy.Regexp(`^[A-Z][A-Za-z0-9]{2,63}$`)

// azureErrorCode extracts the error code from a response, or returns "". No other part of the response may appear in
// error messages, because it can echo the request's signature.
func azureErrorCode(h http.Header, body []byte) string {
	answer := struct{ Code string }{h.Get("X-Ms-Error-Code")}
	if answer.Code == "" {
		xml.Unmarshal(body, &answer) // ignore errors, since a proxy may send an arbitrary body
	}
	return azureCodePattern().FindString(answer.Code)
}

// invalidRequestError returns a non-retryable error for a request that cannot be sent.
func invalidRequestError(reason string) error {
	return &remote.StatusError{Status: http.StatusBadRequest, Text: reason}
}

// annotateError adds an explanation and advice to r, the error for request c, and classifies it for retries. h holds
// the response headers.
func (a *azureAccount) annotateError(r *remote.StatusError, c azureCall, withToken bool, h http.Header) {
	if r.Code != "" {
		r.Text += ": " + r.Code
	}
	anonymous := !withToken && a.key == nil && a.sas == nil
	denied := r.Status == http.StatusUnauthorized || r.Status == http.StatusForbidden
	hidden := r.Code == "PublicAccessNotPermitted" || r.Status == http.StatusNotFound && r.Code != "BlobNotFound"
	switch {
	case r.Code == "ContainerNotFound":
		r.NoBucket = true
		r.Text = fmt.Sprintf("no such container: %s at %s; check the container and account names, or create the container",
			c.container, a.endpoint)
	case r.Code == "AccountIsDisabled":
		r.Text = "the storage account is disabled; check its subscription: " + r.Text
	case anonymous && (denied || hidden):
		r.Status = http.StatusUnauthorized // for an anonymous request, a 404 doesn't prove that the blob is missing
		r.Text = fmt.Sprintf("access denied: no credentials found for %s; %s: %s", a.endpoint, a.missingCredentialsAdvice(), r.Text)
	case r.Status == http.StatusNotFound && (r.Code == "ResourceNotFound" || c.key == ""):
		r.NoBucket = true
		r.Text = fmt.Sprintf("no such account or container; check %s/%s: %s", a.endpoint, c.container, r.Text)
	case r.Code == "BlobArchived", r.Code == "BlobBeingRehydrated":
		r.Text = "the blob is in the archive tier; rehydrate it with az storage blob set-tier, which can take hours: " + r.Text
	case r.Code == "InsufficientAccountPermissions" && !c.isRead(), r.Code == "BlobImmutableDueToPolicy", r.Code == "BlobImmutableDueToLegalHold":
		r.Text = remote.AdviceReadOnly + r.Text
	case r.Status == http.StatusInsufficientStorage:
		r.Text = remote.AdviceFull + r.Text
	case r.Code == "Md5Mismatch":
		r.Again = true
		r.Text = "the data was corrupted in transit: " + r.Text
	case r.Status/100 == 3:
		r.Text = "credentials are not forwarded on a redirect; check the endpoint " + a.endpoint + ": " + r.Text
	case denied:
		r.Text = a.accessDeniedAdvice(r, c, h) + r.Text
	}
}

// missingCredentialsAdvice returns a hint that tells the user how to configure credentials.
func (a *azureAccount) missingCredentialsAdvice() string {
	if a.credentialVar == azureConnectionVariable {
		return "add AccountKey or SharedAccessSignature to " + a.credentialVar
	}
	return "set AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN, or use an https:// endpoint to enable token authentication"
}

// azureDateLag is how far the Date response header may lag behind the server's clock. The header has a resolution of
// one second, and servers cache its value.
const azureDateLag = 2 * time.Second

// accessDeniedAdvice returns the likely reason why Azure rejected the credentials, with a suggested fix. The text
// ends in ": ", for use as a message prefix.
func (a *azureAccount) accessDeniedAdvice(r *remote.StatusError, c azureCall, h http.Header) string {
	verb, permissions, role := "read", "r and l", "Reader"
	if c.method == http.MethodPut {
		verb, permissions, role = "write", "r, l, c, w and d", "Contributor"
	} else if c.method == http.MethodDelete {
		verb, permissions, role = "delete", "r, l, c, w and d", "Contributor"
	}
	serverTime, err := http.ParseTime(h.Get("Date"))
	if err != nil {
		serverTime = time.Now()
	}
	expiry, expires := parseSASExpiry(a.sas.Get("se"))
	authFailed := r.Status == http.StatusUnauthorized || r.Code == "AuthenticationFailed"
	const firewall = ", and that the account's firewall allows this machine: "
	switch {
	case r.Code == "KeyBasedAuthenticationNotPermitted":
		return "access denied: the account does not allow key authentication; unset " + a.credentialVar +
			", set " + a.addressSettings() + ", and run az login: "
	case a.key != nil && time.Since(serverTime).Abs() > maxClockSkew:
		return fmt.Sprintf("access denied: this machine's clock is off by %v; correct the system time: ",
			time.Since(serverTime).Abs().Round(time.Minute))
	case a.key != nil:
		return "access denied; check that " + a.credentialVar + " contains a current key for the account " + a.name + firewall
	case expires && expiry.Before(serverTime.Add(azureDateLag)):
		return "the SAS token expired at " + expiry.Format(time.RFC3339) + "; set a new one in " + a.credentialVar + ": "
	case a.sas != nil && authFailed:
		return "access denied: the SAS token in " + a.credentialVar + " is not valid for this account and container, " +
			"or is not valid yet; generate a new one: "
	case a.sas != nil:
		return remote.AdviceDenied(verb) + "check that the SAS token in " + a.credentialVar + " is valid and has the permissions " + permissions + firewall
	case authFailed && accessTokenFromEnv() != "":
		return "access denied: the token in AZURE_STORAGE_TOKEN has expired or is for another tenant; set a new one: "
	case authFailed:
		return "access denied: the token has expired or is for another tenant; run az login --tenant with the account's tenant: "
	}
	return remote.AdviceDenied(verb) + "check that the identity has the role Storage Blob Data " + role + firewall
}

// addressSettings returns the environment variables that select the account a without a connection string.
func (a *azureAccount) addressSettings() string {
	if a.endpoint == "https://"+a.name+".blob."+azureSuffix {
		return "AZURE_STORAGE_ACCOUNT"
	}
	return "AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_SERVICE_ENDPOINT=" + a.endpoint
}

// parseSASExpiry parses the expiry time of a SAS token, and reports whether it succeeded.
func parseSASExpiry(text string) (time.Time, bool) {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// requestError converts a failure to obtain a token into the user-facing error for request c.
func (e *azureTokenError) requestError(a *azureAccount, c azureCall) error {
	if e.hasExpired { // the login server may be down, so a retry may succeed
		return fmt.Errorf("the credentials cannot be renewed: %w: %s; %s", remote.ErrNoResponse, e.reason, adviceAzureLogin)
	}
	if e.isOutage {
		return fmt.Errorf("failed to get an access token: %w: %s", remote.ErrNoResponse, e.reason)
	}
	text := fmt.Sprintf("access denied: no credentials found for %s/%s; check the account and container names, and %s: %s",
		a.endpoint, c.container, adviceAzureLogin, e.reason)
	return &remote.StatusError{Status: http.StatusUnauthorized, Text: text, Renew: e.isRetryable}
}
