//go:build !nocloud

// Package s3 implements [remote.Store] for s3:// URLs, on Amazon S3 and S3-compatible servers. It uses the AWS SDK to
// find credentials and sign requests.
package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// s3Store implements remote.Store for Amazon S3 and S3-compatible servers.
type s3Store struct {
	http *awshttp.BuildableClient

	connectMu      remote.Mutex // held while credentials are fetched
	hadCredentials bool         // whether credentials were ever found
	failedLookups  int          // number of lookups that found no credentials; changes only while current is nil

	mu      sync.Mutex
	current *connection       // created on demand by connect
	regions map[string]string // maps bucket to region, for buckets outside the configured region
}

// New returns a store that uses the connection settings of client, whose transport must be an *http.Transport.
func New(client *http.Client) remote.Store {
	// The SDK applies AWS_CA_BUNDLE only to a BuildableClient.
	shared := client.Transport.(*http.Transport)
	sdkClient := awshttp.NewBuildableClient().WithTransportOptions(func(t *http.Transport) {
		t.MaxIdleConnsPerHost, t.Protocols = shared.MaxIdleConnsPerHost, shared.Protocols
		t.DialContext, t.Proxy = shared.DialContext, shared.Proxy
		t.TLSClientConfig.NextProtos = nil // the SDK advertises HTTP/2 here, and servers would choose it
	})
	return &s3Store{http: sdkClient, regions: map[string]string{}}
}

// codeConflict is the S3 error code for a conflict with a concurrent write to the same key.
const codeConflict = "ConditionalRequestConflict"

// call runs do with a client and an option that selects the bucket's region. If the server reports a different
// region, call retries there once. verb is "read", "write" or "delete", and is used in error messages.
func (s *s3Store) call(ctx context.Context, verb, bucket string, do func(c *s3.Client, region func(*s3.Options)) error) error {
	c, err := s.connect(ctx)
	if err != nil {
		return err
	}
	s.mu.Lock()
	region := cmp.Or(s.regions[bucket], c.Options().Region)
	s.mu.Unlock()
	err = do(c.Client, func(o *s3.Options) { o.Region = region })
	if resp, ok := errors.AsType[*smithyhttp.ResponseError](err); ok && resp.HTTPStatusCode() >= 300 {
		if actual := resp.Response.Header.Get("X-Amz-Bucket-Region"); actual != "" && actual != region {
			s.mu.Lock()
			s.regions[bucket] = actual
			s.mu.Unlock()
			err = do(c.Client, func(o *s3.Options) { o.Region = actual })
		}
	}
	return s.convertError(ctx, c, err, verb, bucket)
}

// convertError converts an SDK error into a user-facing error that remote.Try can classify. If new credentials might
// help, it also invalidates the connection c.
func (s *s3Store) convertError(ctx context.Context, c *connection, err error, verb, bucket string) error {
	if sent, ok := errors.AsType[*smithyhttp.RequestSendError](err); ok {
		return remote.TransportError(sent.Err)
	}
	resp, ok := errors.AsType[*smithyhttp.ResponseError](err)
	if !ok || resp.HTTPStatusCode() < 300 { // not an error response; the body may have been cut short
		return redactCredentialError(err)
	}
	status := resp.HTTPStatusCode()
	r := &remote.StatusError{Status: status, Text: remote.StatusMessage(status), After: remote.RetryAfter(resp.Response.Response)}
	code := ""
	if api, ok := errors.AsType[smithy.APIError](resp.Err); ok {
		code = api.ErrorCode()
		r.Code = code
		if api.ErrorMessage() != http.StatusText(status) { // they are equal for HEAD, whose response has no body
			r.Text += fmt.Sprintf(": %s: %s", code, remote.RedactSecrets(api.ErrorMessage(), c.secrets(ctx)...))
		}
	}
	r.Again = remote.IsInterrupted(err) // without the error code in the body, a missing bucket looks like a missing object
	switch {
	case code == "NoSuchBucket":
		r.NoBucket = true
		r.Text = "no such bucket: " + bucket + "; check the bucket name, and AWS_ENDPOINT_URL if the bucket is not hosted on AWS"
	case code == "BadDigest", code == "XAmzContentSHA256Mismatch", code == "IncompleteBody", code == "RequestTimeout", code == "OperationAborted":
		r.Again = true
	case code == codeConflict:
		op, _ := errors.AsType[*smithy.OperationError](err)
		r.Again = op == nil || op.Operation() != "CompleteMultipartUpload" // Put restarts the whole upload instead
	case status == http.StatusInsufficientStorage, strings.HasSuffix(code, "QuotaExceeded"):
		r.Text = remote.AdviceFull + r.Text
	case status == http.StatusMethodNotAllowed && verb != "read":
		r.Text = remote.AdviceReadOnly + r.Text
	case code == "InvalidObjectState": // the object is archived, as the server's message explains
	case status == http.StatusMovedPermanently || code == "AuthorizationHeaderMalformed":
		r.Text = "wrong region; set AWS_REGION to the region of the bucket " + bucket + ": " + r.Text
	case errors.Is(r, fs.ErrPermission) && c.credentialsErr != nil:
		r.Renew = s.invalidate(c)
		r.Text = fmt.Sprintf("access denied: no credentials found: %v; "+
			"set AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", c.credentialsErr)
	case strings.Contains(code, "Expired"), code == "TokenRefreshRequired",
		// A HEAD response only yields BadRequest.
		c.hasSessionToken && (code == "BadRequest" || code == "InvalidToken" || code == "InvalidAccessKeyId"):
		r.Renew = s.invalidate(c)
		r.Text = "the credentials may have expired; renew them, or use a profile or role that refreshes automatically: " + r.Text
	case c.Options().UsePathStyle && isPathStyleError(code):
		r.Text += "; " + adviceVirtualHost
	case status == http.StatusForbidden:
		r.Text = remote.AdviceDenied(verb) + r.Text + "; check the access keys and their permissions"
		if !requesterPays() {
			r.Text += " (for a Requester Pays bucket, set AWS_REQUEST_PAYER=requester)"
		}
	}
	return r
}

func (s *s3Store) Request(ctx context.Context, method string, f remote.File, off, end int64) (resp *http.Response, err error) {
	bucket, key := remote.SplitURL(f.Name)
	var byteRange *string
	if end > 0 {
		byteRange = aws.String(fmt.Sprintf("bytes=%d-%d", off, end-1))
	}
	headers := s3.WithAPIOptions(acceptEncoding(f.AcceptedEncoding()))
	err = s.call(ctx, "read", bucket, func(c *s3.Client, region func(*s3.Options)) error {
		if method == http.MethodHead {
			out, err := c.HeadObject(ctx, &s3.HeadObjectInput{Bucket: &bucket, Key: &key}, region, headers)
			if err == nil {
				resp = awsmiddleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response).Response
			}
			return err
		}
		out, err := c.GetObject(ctx, &s3.GetObjectInput{Bucket: &bucket, Key: &key, Range: byteRange}, region, headers)
		if err == nil {
			resp = awsmiddleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response).Response
		}
		return err
	})
	return resp, err
}

func (s *s3Store) Identity() string {
	return os.Getenv("AWS_ENDPOINT_URL_S3") + " " + os.Getenv("AWS_ENDPOINT_URL") + " " + os.Getenv("AWS_PROFILE")
}
