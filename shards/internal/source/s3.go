//go:build !nocloud

package source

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
)

// s3Store is an object store that speaks S3.
type s3Store struct {
	http *awshttp.BuildableClient

	connecting mutex // is held while credentials are fetched
	signed     bool  // whether there have been credentials
	misses     int   // how often none were found; it changes only while current is nil

	mu      sync.Mutex
	current *connection       // nil until it is used
	regions map[string]string // of the buckets that are not in the usual one
}

func newS3(client *http.Client) store {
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
		return unanswered(sent.Err)
	}
	resp, ok := errors.AsType[*smithyhttp.ResponseError](err)
	if !ok || resp.HTTPStatusCode() < 300 { // the answer broke off
		return credentialError(err)
	}
	status := resp.HTTPStatusCode()
	r := &refusal{status: status, text: answered(status), after: retryAfter(resp.Response.Response)}
	code := ""
	if api, ok := errors.AsType[smithy.APIError](resp.Err); ok {
		code = api.ErrorCode()
		r.code = code
		if api.ErrorMessage() != http.StatusText(status) { // as for HEAD, whose answer has no body
			r.text += fmt.Sprintf(": %s: %s", code, without(api.ErrorMessage(), c.secrets(ctx)...))
		}
	}
	r.again = broken(err) // without its code, a missing bucket looks like a missing object
	switch {
	case code == "NoSuchBucket":
		r.noBucket = true
		r.text = "no such bucket: " + bucket + ": check its name, and AWS_ENDPOINT_URL if it isn't one of AWS"
	case code == "BadDigest", code == "XAmzContentSHA256Mismatch", code == "IncompleteBody", code == "RequestTimeout", code == "OperationAborted":
		r.again = true
	case code == codeConflict:
		op, _ := errors.AsType[*smithy.OperationError](err)
		r.again = op == nil || op.Operation() != "CompleteMultipartUpload" // see put
	case status == http.StatusInsufficientStorage, strings.HasSuffix(code, "QuotaExceeded"):
		r.text = adviceFull + r.text
	case status == http.StatusMethodNotAllowed && verb != "read":
		r.text = adviceReadOnly + r.text
	case code == "InvalidObjectState": // it is in an archive, which the message says
	case status == http.StatusMovedPermanently || code == "AuthorizationHeaderMalformed":
		r.text = "wrong region: set AWS_REGION to that of the bucket " + bucket + ": " + r.text
	case errors.Is(r, fs.ErrPermission) && c.nobody != nil:
		r.renew = s.renew(c)
		r.text = fmt.Sprintf("access denied: there are no credentials: set AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY: %v", c.nobody)
	case strings.Contains(code, "Expired"), code == "TokenRefreshRequired",
		c.session && (code == "BadRequest" || code == "InvalidToken" || code == "InvalidAccessKeyId"): // the answer to HEAD has only a status
		r.renew = s.renew(c)
		r.text = "the credentials may have expired: renew them, or use a profile or role that renews itself: " + r.text
	case c.Options().UsePathStyle && refusesPathStyle(code):
		r.text += ": " + adviceVirtualHost
	case status == http.StatusForbidden:
		r.text = adviceDenied(verb) + r.text + ": check the keys and their permissions"
		if !requesterPays() {
			r.text += " (if the requester pays for this bucket, set AWS_REQUEST_PAYER=requester)"
		}
	}
	return r
}

func (s *s3Store) request(ctx context.Context, method string, f File, off, end int64) (resp *http.Response, err error) {
	bucket, key := splitURL(f.Name)
	var part *string
	if end > 0 {
		part = aws.String(fmt.Sprintf("bytes=%d-%d", off, end-1))
	}
	headers := s3.WithAPIOptions(acceptEncoding(f.acceptedEncoding()))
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

func (s *s3Store) identity() string {
	return os.Getenv("AWS_ENDPOINT_URL_S3") + " " + os.Getenv("AWS_ENDPOINT_URL") + " " + os.Getenv("AWS_PROFILE")
}
