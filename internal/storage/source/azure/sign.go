//go:build !nocloud

package azure

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// sign signs req with the account key, using Azure's Shared Key authorization scheme.
func (a *azureAccount) sign(req *http.Request) {
	mac := hmac.New(sha256.New, a.key)
	mac.Write([]byte(azureStringToSign(a.name, req)))
	req.Header.Set("Authorization", "SharedKey "+a.name+":"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
}

func azureStringToSign(account string, req *http.Request) string {
	length := ""
	if req.ContentLength > 0 {
		length = strconv.FormatInt(req.ContentLength, 10)
	}
	lines := []string{req.Method, req.Header.Get("Content-Encoding"), req.Header.Get("Content-Language"), length}
	for _, name := range []string{"Content-MD5", "Content-Type", "Date", "If-Modified-Since", "If-Match", "If-None-Match", "If-Unmodified-Since", "Range"} {
		lines = append(lines, req.Header.Get(name))
	}

	// Azure's sort order ignores hyphens, and puts _ before digits. For the headers that this package sends, it is
	// the same as byte order.
	for _, name := range slices.Sorted(maps.Keys(req.Header)) {
		if strings.HasPrefix(name, "X-Ms-") {
			lines = append(lines, strings.ToLower(name)+":"+req.Header.Get(name))
		}
	}

	// The path is signed in escaped form, but the query parameters are signed unescaped.
	lines = append(lines, "/"+account+req.URL.EscapedPath())
	query := req.URL.Query()
	for _, name := range slices.Sorted(maps.Keys(query)) {
		lines = append(lines, name+":"+query.Get(name))
	}
	return strings.Join(lines, "\n")
}
