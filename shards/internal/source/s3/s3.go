//go:build !nocloud

// Package s3 is the [remote.Store] of s3:// URLs: Amazon S3, and the servers that have its API.
// The AWS SDK finds the credentials and signs the requests.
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

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// s3Store is an object store that speaks S3.
type s3Store struct {
	http *awshttp.BuildableClient

	connecting remote.Mutex // is held while credentials are fetched
	signed     bool         // whether there have been credentials
	misses     int          // how often none were found; it changes only while current is nil

	mu      sync.Mutex
	current *connection       // nil until it is used
	regions map[string]string // of the buckets that are not in the usual one
}

// New returns a store that connects as client does. The client's transport must be an *http.Transport.
func New(client *http.Client) remote.Store {
	// The SDK applies AWS_CA_BUNDLE only to its own kind of client.
	shared := client.Transport.(*http.Transport)
	own := awshttp.NewBuildableClient().WithTransportOptions(func(t *http.Transport) {
		t.MaxIdleConnsPerHost, t.Protocols = shared.MaxIdleConnsPerHost, shared.Protocols
		t.DialContext, t.Proxy = shared.DialContext, shared.Proxy
		t.TLSClientConfig.NextProtos = nil // the SDK has put h2 there, and servers would choose it
	})
	return &s3Store{http: own, regions: map[string]string{}}
}

// codeConflict says that another write to the same key was under way.
const codeConflict = "ConditionalRequestConflict"

// call makes a request in the region of the bucket. verb says what it does to an object.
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
		if is := resp.Response.Header.Get("X-Amz-Bucket-Region"); is != "" && is != region {
			s.mu.Lock()
			s.regions[bucket] = is
			s.mu.Unlock()
			err = do(c.Client, func(o *s3.Options) { o.Region = is })
		}
	}
	return s.explain(ctx, c, err, verb, bucket)
}

// explain says what an error of the SDK means. If other credentials may help, it renews c.
func (s *s3Store) explain(ctx context.Context, c *connection, err error, verb, bucket string) error {
	if sent, ok := errors.AsType[*smithyhttp.RequestSendError](err); ok {
		return remote.Unanswered(sent.Err)
	}
	resp, ok := errors.AsType[*smithyhttp.ResponseError](err)
	if !ok || resp.HTTPStatusCode() < 300 { // the answer broke off
		return credentialError(err)
	}
	status := resp.HTTPStatusCode()
	r := &remote.Refusal{Status: status, Text: remote.Answered(status), After: remote.RetryAfter(resp.Response.Response)}
	code := ""
	if api, ok := errors.AsType[smithy.APIError](resp.Err); ok {
		code = api.ErrorCode()
		r.Code = code
		if api.ErrorMessage() != http.StatusText(status) { // as for HEAD, whose answer has no body
			r.Text += fmt.Sprintf(": %s: %s", code, remote.WithoutSecrets(api.ErrorMessage(), c.secrets(ctx)...))
		}
	}
	r.Again = remote.Broken(err) // without its code, a missing bucket looks like a missing object
	switch {
	case code == "NoSuchBucket":
		r.NoBucket = true
		r.Text = "no such bucket: " + bucket + "; check the bucket name, and AWS_ENDPOINT_URL if the bucket is not hosted on AWS"
	case code == "BadDigest", code == "XAmzContentSHA256Mismatch", code == "IncompleteBody", code == "RequestTimeout", code == "OperationAborted":
		r.Again = true
	case code == codeConflict:
		op, _ := errors.AsType[*smithy.OperationError](err)
		r.Again = op == nil || op.Operation() != "CompleteMultipartUpload" // see put
	case status == http.StatusInsufficientStorage, strings.HasSuffix(code, "QuotaExceeded"):
		r.Text = remote.AdviceFull + r.Text
	case status == http.StatusMethodNotAllowed && verb != "read":
		r.Text = remote.AdviceReadOnly + r.Text
	case code == "InvalidObjectState": // it is in an archive, which the message says
	case status == http.StatusMovedPermanently || code == "AuthorizationHeaderMalformed":
		r.Text = "wrong region; set AWS_REGION to the region of the bucket " + bucket + ": " + r.Text
	case errors.Is(r, fs.ErrPermission) && c.nobody != nil:
		r.Renew = s.renew(c)
		r.Text = fmt.Sprintf("access denied: no credentials found: %v; "+
			"set AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", c.nobody)
	case strings.Contains(code, "Expired"), code == "TokenRefreshRequired",
		c.session && (code == "BadRequest" || code == "InvalidToken" || code == "InvalidAccessKeyId"): // the answer to HEAD has only a status
		r.Renew = s.renew(c)
		r.Text = "the credentials may have expired; renew them, or use a profile or role that refreshes automatically: " + r.Text
	case c.Options().UsePathStyle && refusesPathStyle(code):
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
	var part *string
	if end > 0 {
		part = aws.String(fmt.Sprintf("bytes=%d-%d", off, end-1))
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
		out, err := c.GetObject(ctx, &s3.GetObjectInput{Bucket: &bucket, Key: &key, Range: part}, region, headers)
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
