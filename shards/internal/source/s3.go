package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// buckets is an object store that speaks S3.
type buckets struct {
	http    *awshttp.BuildableClient
	latency latency

	mu      sync.Mutex
	current *connection       // nil until it is used
	signed  bool              // whether there have been credentials
	misses  int               // how often none were found
	regions map[string]string // of the buckets that are not in the usual one
}

// call makes a request in the region of the bucket.
func (s *buckets) call(ctx context.Context, bucket string, do func(c *s3.Client, region func(*s3.Options)) error) error {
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
	return s.explain(ctx, c, err, bucket)
}

// explain says what an error of the SDK means. If other credentials may help, it renews c.
func (s *buckets) explain(ctx context.Context, c *connection, err error, bucket string) error {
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
		r.text += fmt.Sprintf(": %s: %s", code, without(api.ErrorMessage(), c.secrets(ctx)...))
	}
	switch {
	case code == "NoSuchBucket":
		r.text = "no such bucket: " + bucket + ": check its name, and AWS_ENDPOINT_URL if it isn't one of AWS"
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
	case status == http.StatusForbidden:
		r.text = "access denied: these credentials may not read it: " + r.text
		if !requesterPays() {
			r.text += " (if the requester pays for this bucket, set AWS_REQUEST_PAYER=requester)"
		}
	}
	return r
}

func (s *buckets) request(ctx context.Context, method string, f File, off, end int64) (resp *http.Response, err error) {
	bucket, key, _ := strings.Cut(strings.TrimPrefix(f.Name, "s3://"), "/")
	var part *string
	if end > 0 {
		part = aws.String(fmt.Sprintf("bytes=%d-%d", off, end-1))
	}
	headers := s3.WithAPIOptions(acceptEncoding(f.acceptedEncoding()))
	err = s.call(ctx, bucket, func(c *s3.Client, region func(*s3.Options)) error {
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

func (s *buckets) open(ctx context.Context, f File) (Reader, error) {
	return openRemote(ctx, s, f, &s.latency), nil
}

func (s *buckets) find(ctx context.Context, _ *listing, name string) (files []File, err error) {
	bucket, key, _ := strings.Cut(strings.TrimPrefix(name, "s3://"), "/")
	if bucket == "" || isPattern(bucket) {
		return nil, fmt.Errorf("%s: write s3://bucket/prefix/ with the name of a bucket", name)
	}
	var denied error // a policy for a prefix denies HEAD for the prefix without its slash
	if key != "" && !strings.HasSuffix(key, "/") {
		f, err := s.stat(ctx, name)
		if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return []File{f}, err
		} else if errors.Is(err, fs.ErrPermission) && !isPattern(key) {
			denied = err
		}
		key += "/" // it may be a directory
	}
	p := pattern{base: "s3://" + bucket + "/" + key}
	if isPattern(key) {
		if p, err = parsePattern(name); err != nil {
			return nil, err
		}
	}
	files, err = s.list(ctx, p)
	if err == nil && len(files) == 0 {
		err = cmp.Or(denied, none(name))
	} else if errors.Is(err, fs.ErrPermission) {
		err = cmp.Or(denied, err)
	}
	return files, err
}

// beside lists the name if HEAD is denied: under a policy for a prefix, S3 answers 403 for a
// missing object.
func (s *buckets) beside(ctx context.Context, f File, name string) (File, error) {
	dir, _ := path.Split(f.Name)
	g, err := s.stat(ctx, dir+name)
	if errors.Is(err, fs.ErrPermission) {
		if files, other := s.list(ctx, pattern{dir, []string{name}}); other == nil && len(files) == 0 {
			err = none(dir + name)
		}
	}
	return g, err
}

func (s *buckets) stat(ctx context.Context, name string) (File, error) {
	f := File{Name: name, Root: name}
	return stat(ctx, s, f, func(ctx context.Context, f File) (*http.Response, error) {
		return s.request(ctx, http.MethodHead, f, 0, 0)
	})
}

// list lists the objects that p selects.
func (s *buckets) list(ctx context.Context, p pattern) (files []File, err error) {
	bucket, base, _ := strings.Cut(strings.TrimPrefix(p.base, "s3://"), "/")
	in := &s3.ListObjectsV2Input{Bucket: &bucket, Prefix: aws.String(base + p.head())}
	if len(p.elems) == 1 {
		in.Delimiter = aws.String("/") // so that only directories that match are listed
	}
	for {
		var out *s3.ListObjectsV2Output
		err := try(ctx, p.base, fewTries, func(ctx context.Context) error {
			return s.call(ctx, bucket, func(c *s3.Client, region func(*s3.Options)) (err error) {
				out, err = c.ListObjectsV2(ctx, in, region)
				return err
			})
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.base, err)
		}
		for _, o := range out.Contents {
			if rel := strings.TrimPrefix(*o.Key, base); p.selects(rel) || p.hides(rel) {
				tag := strings.Trim(aws.ToString(o.ETag), `"`)
				if tag == "" { // as tagOf; versitygw has none for files that it hasn't written
					tag = aws.ToTime(o.LastModified).UTC().Format(http.TimeFormat)
				}
				files = append(files, File{Name: p.base + rel, Size: aws.ToInt64(o.Size), Tag: tag, Root: p.root(rel), Hidden: p.hides(rel)})
			}
		}
		for _, dir := range out.CommonPrefixes {
			if rel := strings.TrimPrefix(*dir.Prefix, base); p.reaches(strings.TrimSuffix(rel, "/")) || p.hides(rel) {
				below, err := s.list(ctx, pattern{base: p.base + rel})
				if err != nil {
					return nil, err
				}
				files = append(files, hiddenIf(p.hides(rel), below...)...)
			}
		}
		if !aws.ToBool(out.IsTruncated) || out.NextContinuationToken == nil {
			return files, nil
		}
		in.ContinuationToken = out.NextContinuationToken
	}
}
