//go:build !nocloud

package gcs

import (
	"context"
	"io"
	"net/http"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// A universe is a separate installation of Google Cloud, such as a sovereign cloud. Endpoint belongs to the public
// one, so it must not receive the tokens of any other.

const publicUniverse = "googleapis.com"

var domainPattern = lazy.Regexp(`^[a-z0-9-]+(\.[a-z0-9-]+)+$`)

// checkUniverse returns a non-retryable error unless all domains are empty or those of the public universe.
func checkUniverse(domains ...string) error {
	for _, domain := range domains {
		if domain != "" && domain != publicUniverse {
			return &remote.StatusError{Status: http.StatusUnauthorized, Text: "the Google Cloud credentials or settings are for the universe " + domain +
				", but gs:// URLs support only " + publicUniverse + "; use signed https:// URLs, or s3:// URLs with an HMAC key and AWS_ENDPOINT_URL"}
		}
	}
	return nil
}

// checkMachineUniverse returns an error if the metadata server at host belongs to another universe. Servers in the
// public universe may not know the question.
func checkMachineUniverse(ctx context.Context, transport http.RoundTripper, host string) error {
	resp, err := getMetadata(ctx, transport, host, "universe/universe-domain")
	if remote.IsRejected(err) {
		return nil
	} else if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 256))
	if err != nil {
		return remote.TransportError(err)
	}
	return checkUniverse(domainPattern().FindString(strings.TrimSpace(string(body))))
}
