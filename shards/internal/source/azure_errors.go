//go:build !nocloud

package source

import (
	"encoding/xml"
	"fmt"
	"net/http"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

const (
	azureClockSkew   = 15 * time.Minute // the most that Azure accepts with an account key
	azureCredentials = "run az login, or set AZURE_STORAGE_KEY, AZURE_STORAGE_SAS_TOKEN or " + azureConnectionVariable
)

var azureCodePattern = lazy.Regexp(`^[A-Z][A-Za-z0-9]{2,63}$`)

// azureCode returns Azure's name for an error, or "". Nothing else of the answer may appear in a
// message, since it can quote the signature.
func azureCode(h http.Header, body []byte) string {
	answer := struct{ Code string }{h.Get("X-Ms-Error-Code")}
	if answer.Code == "" {
		xml.Unmarshal(body, &answer) // a proxy may send any body
	}
	return azureCodePattern().FindString(answer.Code)
}

// azureUnsent returns the error for a request that can't be sent, in this try or a later one.
func azureUnsent(why string) error { return &refusal{status: http.StatusBadRequest, text: why} }

// explain adds to a refusal what it means, and what to do. h is the header of the answer.
func (a *azureAccount) explain(r *refusal, c azureCall, withToken bool, h http.Header) {
	if r.code != "" {
		r.text += ": " + r.code
	}
	anonymous := !withToken && a.key == nil && a.sas == nil
	denied := r.status == http.StatusUnauthorized || r.status == http.StatusForbidden
	hidden := r.code == "PublicAccessNotPermitted" || r.status == http.StatusNotFound && r.code != "BlobNotFound"
	switch {
	case r.code == "ContainerNotFound":
		r.noBucket = true
		r.text = fmt.Sprintf("no such container: %s at %s: check both names, or create it", c.container, a.endpoint)
	case r.code == "AccountIsDisabled":
		r.text = "the storage account is disabled: check its subscription: " + r.text
	case anonymous && (denied || hidden):
		r.status = http.StatusUnauthorized // a 404 doesn't say that the blob is missing
		r.text = fmt.Sprintf("access denied: there are no credentials for %s: %s: %s", a.endpoint, a.adviceAnonymous(), r.text)
	case r.status == http.StatusNotFound && (r.code == "ResourceNotFound" || c.key == ""):
		r.noBucket = true
		r.text = fmt.Sprintf("no such account or container: check %s/%s: %s", a.endpoint, c.container, r.text)
	case r.code == "BlobArchived", r.code == "BlobBeingRehydrated":
		r.text = "the blob is in the archive tier: move it to another with az storage blob set-tier, which takes hours: " + r.text
	case r.code == "InsufficientAccountPermissions" && !c.reads(), r.code == "BlobImmutableDueToPolicy", r.code == "BlobImmutableDueToLegalHold":
		r.text = adviceReadOnly + r.text
	case r.status == http.StatusInsufficientStorage:
		r.text = adviceFull + r.text
	case r.code == "Md5Mismatch":
		r.again = true
		r.text = "damaged on its way: " + r.text
	case r.status/100 == 3:
		r.text = "credentials aren't sent across a redirect: check the endpoint " + a.endpoint + ": " + r.text
	case denied:
		r.text = a.adviceRefused(r, c, h) + r.text
	}
}

// adviceAnonymous says how to add credentials.
func (a *azureAccount) adviceAnonymous() string {
	if a.origin == azureConnectionVariable {
		return "add AccountKey or SharedAccessSignature to " + a.origin
	}
	return "set AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN, or use an https:// endpoint, which tokens need"
}

// azureDateLag is how far the header Date may be behind: it has whole seconds, and servers reuse it.
const azureDateLag = 2 * time.Second

// adviceRefused says why credentials may have been refused. It ends in a colon and a space.
func (a *azureAccount) adviceRefused(r *refusal, c azureCall, h http.Header) string {
	verb, letters, role := "read", "r and l", "Reader"
	if c.method == http.MethodPut {
		verb, letters, role = "write", "r, l, c, w and d", "Contributor"
	} else if c.method == http.MethodDelete {
		verb, letters, role = "delete", "r, l, c, w and d", "Contributor"
	}
	serverTime, err := http.ParseTime(h.Get("Date"))
	if err != nil {
		serverTime = time.Now()
	}
	expiry, expires := azureExpiry(a.sas.Get("se"))
	unproven := r.status == http.StatusUnauthorized || r.code == "AuthenticationFailed"
	const firewall = ", and that the account's firewall admits this machine: "
	switch {
	case r.code == "KeyBasedAuthenticationNotPermitted":
		return "access denied: the account takes no keys: unset " + a.origin + ", set AZURE_STORAGE_ACCOUNT, and run az login: "
	case a.key != nil && time.Since(serverTime).Abs() > azureClockSkew:
		return fmt.Sprintf("access denied: this machine's clock is wrong by %v: set it: ", time.Since(serverTime).Abs().Round(time.Minute))
	case a.key != nil:
		return "access denied: check that " + a.origin + " has a current key of the account " + a.name + firewall
	case expires && expiry.Before(serverTime.Add(azureDateLag)):
		return "the SAS token expired at " + expiry.Format(time.RFC3339) + ": put a new one in " + a.origin + ": "
	case a.sas != nil && unproven:
		return "access denied: the SAS token in " + a.origin + " isn't valid for this account and container, or not yet: make a new one: "
	case a.sas != nil:
		return adviceDenied(verb) + "check that the SAS token in " + a.origin + " is valid and has the permissions " + letters + firewall
	case unproven:
		return "access denied: the token has expired, or is for another tenant: run az login, with --tenant for the account's: "
	}
	return adviceDenied(verb) + "check that the identity has the role Storage Blob Data " + role + firewall
}

// azureExpiry parses the end of a SAS token.
func azureExpiry(text string) (time.Time, bool) {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// explain returns the error for a request that needs the token.
func (e *azureTokenError) explain(a *azureAccount, c azureCall) error {
	if e.expired { // the login server may be down, so later tries may succeed
		return fmt.Errorf("the credentials can't be renewed: %s: %s", azureCredentials, e.why)
	}
	text := fmt.Sprintf("access denied: there are no credentials for %s/%s: check both names, and %s: %s", a.endpoint, c.container, azureCredentials, e.why)
	return &refusal{status: http.StatusUnauthorized, text: text, renew: e.again}
}
