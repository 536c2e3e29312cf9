//go:build !nocloud

package s3

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/logging"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// connection is an S3 client built from a snapshot of the AWS configuration.
type connection struct {
	*s3.Client
	credentialsErr  error // why no credentials were found, or nil if they were
	hasSessionToken bool  // whether the credentials are temporary
	createdAt       time.Time
}

// connect returns the current connection. If there is none, it creates one from the standard AWS environment
// variables and configuration files.
func (s *s3Store) connect(ctx context.Context) (*connection, error) {
	if err := s.connectMu.Lock(ctx); err != nil {
		return nil, err
	}
	defer s.connectMu.Unlock()
	s.mu.Lock()
	current := s.current
	s.mu.Unlock()
	if current != nil {
		return current, nil
	}
	// The metadata service exists only on EC2, so use a short timeout. Allow more time once a bucket has required
	// credentials.
	metadataTimeout := 500 * time.Millisecond
	if s.hadCredentials || s.failedLookups > 0 {
		metadataTimeout = 2 * time.Second
	}
	cfg, err := config.LoadDefaultConfig(ctx, config.WithHTTPClient(s.http), config.WithDefaultRegion("us-east-1"), config.WithLogger(logging.Nop{}),
		config.WithCredentialsCacheOptions(func(o *aws.CredentialsCacheOptions) {
			o.ExpiryWindow, o.ExpiryWindowJitterFrac = 5*time.Minute, 0.5
		}),
		config.WithEC2RoleCredentialOptions(func(o *ec2rolecreds.Options) {
			// The SDK would replace the dialer of a client that isn't frozen.
			o.Client = imds.New(imds.Options{Retryer: aws.NopRetryer{}, HTTPClient: s.http.WithTimeout(metadataTimeout).Freeze()})
		}))
	if err != nil {
		return nil, err
	}
	keys, err := cfg.Credentials.Retrieve(ctx)
	c := &connection{credentialsErr: redactCredentialError(err), hasSessionToken: keys.SessionToken != "", createdAt: time.Now()}
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case err == nil:
		s.hadCredentials = true
	case s.hadCredentials:
		return nil, fmt.Errorf("the credentials cannot be renewed: %w: %v", remote.ErrNoResponse, c.credentialsErr)
	default:
		s.failedLookups++
		cfg.Credentials = aws.AnonymousCredentials{}
	}
	c.Client = s3.NewFromConfig(cfg, func(o *s3.Options) {
		o.UsePathStyle = UsePathStyle(ctx, o.BaseEndpoint != nil)
		// remote.Try and remote.Checksum handle retries and verification for all backends.
		o.Retryer = aws.NopRetryer{}
		o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired // many servers reject checksum trailers
		o.APIOptions = append(o.APIOptions, addCompatMiddleware)
		if cfg.ResponseChecksumValidation != aws.ResponseChecksumValidationWhenRequired { // some servers reject the header
			o.APIOptions = append(o.APIOptions, enableChecksumMode)
		}
		if requesterPays() {
			o.APIOptions = append(o.APIOptions, smithyhttp.SetHeaderValue("X-Amz-Request-Payer", "requester"))
		}
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = c
	return c, nil
}

// invalidate discards c after the server has rejected its credentials, so that the next request reloads the
// configuration. If several recent attempts have found no credentials, it keeps c and returns false.
func (s *s3Store) invalidate(c *connection) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current != c {
		return true
	}
	if c.credentialsErr != nil && s.failedLookups >= 3 && time.Since(c.createdAt) < remote.MaxWait {
		return false
	}
	s.current = nil
	return true
}

// secrets returns the credentials that must be redacted from server error messages, which may echo them.
func (c *connection) secrets(ctx context.Context) []string {
	if !c.hasSessionToken {
		return nil // the secret key is never sent
	}
	keys, _ := c.Options().Credentials.Retrieve(ctx)
	return []string{keys.SessionToken}
}

// redactCredentialError replaces a credential_process error, which may quote secrets, with a generic message. It
// returns other errors unchanged.
func redactCredentialError(err error) error {
	if _, ok := errors.AsType[*processcreds.ProviderError](err); ok {
		return errors.New("the AWS profile's credential_process failed or printed malformed credentials; " +
			"run it manually to see the error")
	}
	return err
}

// requesterPays reports whether the user has opted in to Requester Pays charges with AWS_REQUEST_PAYER.
func requesterPays() bool {
	return slices.Contains([]string{"requester", "true", "1"}, strings.ToLower(os.Getenv("AWS_REQUEST_PAYER")))
}

// enableChecksumMode adds middleware that asks the server to include the object's checksum in GetObject and
// HeadObject responses.
func enableChecksumMode(stack *middleware.Stack) error {
	if id := stack.ID(); id != "GetObject" && id != "HeadObject" {
		return nil
	}
	return smithyhttp.SetHeaderValue("X-Amz-Checksum-Mode", "ENABLED")(stack)
}

// addCompatMiddleware adjusts requests for S3-compatible servers. It excludes Accept-Encoding from the signature,
// because Google Cloud Storage rewrites that header before verifying it. It also removes the x-id query parameter,
// which S3 doesn't need and some servers reject.
func addCompatMiddleware(stack *middleware.Stack) error {
	hide := editRequest("HideFromSignature", func(r *smithyhttp.Request) {
		r.Header.Del("Accept-Encoding")
		parameters := strings.Split(r.URL.RawQuery, "&")
		parameters = slices.DeleteFunc(parameters, func(p string) bool { return strings.HasPrefix(p, "x-id=") })
		r.URL.RawQuery = strings.Join(parameters, "&")
	})
	restore := editRequest("AcceptIdentity", func(r *smithyhttp.Request) { r.Header.Set("Accept-Encoding", "identity") })
	return errors.Join(stack.Finalize.Insert(hide, "Signing", middleware.Before), stack.Finalize.Insert(restore, "Signing", middleware.After))
}

// acceptEncoding returns an SDK option that sets the Accept-Encoding header after the request has been signed.
func acceptEncoding(encoding string) func(*middleware.Stack) error {
	set := editRequest("AcceptEncoding", func(r *smithyhttp.Request) { r.Header.Set("Accept-Encoding", encoding) })
	return func(stack *middleware.Stack) error { return stack.Finalize.Add(set, middleware.After) }
}

func editRequest(id string, change func(*smithyhttp.Request)) middleware.FinalizeMiddleware {
	return middleware.FinalizeMiddlewareFunc(id,
		func(ctx context.Context, in middleware.FinalizeInput, next middleware.FinalizeHandler) (middleware.FinalizeOutput, middleware.Metadata, error) {
			change(in.Request.(*smithyhttp.Request))
			return next.HandleFinalize(ctx, in)
		})
}
