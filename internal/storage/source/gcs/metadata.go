//go:build !nocloud

package gcs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"golang.org/x/oauth2"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Google's library probes for the metadata server once per process, and never contacts it again if that probe fails.
// On a new Kubernetes node, however, the server starts a few seconds after the pods. This file therefore requests
// every token directly.

const (
	metadataAddress    = "169.254.169.254"
	MetadataTimeout    = 8 * time.Second // total time to obtain a token, including retries
	metadataRetryDelay = 500 * time.Millisecond
)

// Metadata asks the metadata server for a token. Tests replace it.
var Metadata = func() (*oauth2.Token, error) {
	dialer := &net.Dialer{Timeout: 2 * time.Second}
	return MetadataToken(&http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}) // bypass any proxy
}

// MetadataToken obtains an access token for the machine's service account. If the machine is expected to have a
// metadata server, it retries for up to MetadataTimeout while that server starts.
func MetadataToken(transport http.RoundTripper) (*oauth2.Token, error) {
	ctx, cancel := context.WithTimeout(context.Background(), MetadataTimeout)
	defer cancel()
	host := os.Getenv("GCE_METADATA_HOST")
	expected := host != "" || strings.Contains(remote.ReadText("/sys/class/dmi/id/product_name"), "Google")
	for {
		token, err := requestMetadataToken(ctx, transport, cmp.Or(host, metadataAddress))
		if err == nil {
			err = checkMachineUniverse(ctx, transport, cmp.Or(host, metadataAddress))
		}
		if err == nil {
			return token, nil
		}
		if expected && remote.IsUnreachable(err) {
			select {
			case <-time.After(metadataRetryDelay):
				continue
			case <-ctx.Done():
			}
		}
		return nil, fmt.Errorf("failed to get a token from Google's metadata server: %v", err)
	}
}

// getMetadata requests the value at path from the metadata server at host. The caller must close the response body.
func getMetadata(ctx context.Context, transport http.RoundTripper, host, path string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+host+"/computeMetadata/v1/"+path, nil)
	if err != nil {
		return nil, errors.New("GCE_METADATA_HOST is malformed: expected host:port")
	}
	req.Header.Set("Metadata-Flavor", "Google")
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, remote.TransportError(err)
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		return nil, &remote.StatusError{Status: resp.StatusCode, Text: remote.StatusMessage(resp.StatusCode)}
	}
	return resp, nil
}

// requestMetadataToken sends a single token request to the metadata server at host. Its errors never quote the
// response body.
func requestMetadataToken(ctx context.Context, transport http.RoundTripper, host string) (*oauth2.Token, error) {
	resp, err := getMetadata(ctx, transport, host, "instance/service-accounts/default/token")
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var token oauth2.Token
	if json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&token) != nil || token.AccessToken == "" || token.ExpiresIn <= 0 {
		return nil, errors.New("the server's response does not contain a valid access token")
	}
	token.Expiry = time.Now().Add(time.Duration(token.ExpiresIn) * time.Second)
	return &token, nil
}
