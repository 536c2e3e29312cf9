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

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// connection is a client with the configuration of one moment.
type connection struct {
	*s3.Client
	nobody  error // why there are no credentials, or nil
	session bool  // whether the credentials are temporary
	made    time.Time
}

// connect reads the configuration: the variables and files of all AWS tools.
func (s *s3Store) connect(ctx context.Context) (*connection, error) {
	if err := s.connecting.Lock(ctx); err != nil {
		return nil, err
	}
	defer s.connecting.Unlock()
	s.mu.Lock()
	current := s.current
	s.mu.Unlock()
	if current != nil {
		return current, nil
	}
	// Only machines in EC2 have the metadata service; elsewhere nothing answers. It gets more
	// time if a bucket has asked for credentials.
	patience := 500 * time.Millisecond
	if s.signed || s.misses > 0 {
		patience = 2 * time.Second
	}
	cfg, err := config.LoadDefaultConfig(ctx, config.WithHTTPClient(s.http), config.WithDefaultRegion("us-east-1"), config.WithLogger(logging.Nop{}),
		config.WithCredentialsCacheOptions(func(o *aws.CredentialsCacheOptions) {
			o.ExpiryWindow, o.ExpiryWindowJitterFrac = 5*time.Minute, 0.5
		}),
		config.WithEC2RoleCredentialOptions(func(o *ec2rolecreds.Options) {
			// The SDK would replace the dialer of a client that isn't frozen.
			o.Client = imds.New(imds.Options{Retryer: aws.NopRetryer{}, HTTPClient: s.http.WithTimeout(patience).Freeze()})
		}))
	if err != nil {
		return nil, err
	}
	keys, err := cfg.Credentials.Retrieve(ctx)
	c := &connection{nobody: credentialError(err), session: keys.SessionToken != "", made: time.Now()}
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case err == nil:
		s.signed = true
	case s.signed:
		return nil, fmt.Errorf("the credentials cannot be renewed: %v", c.nobody)
	default:
		s.misses++
		cfg.Credentials = aws.AnonymousCredentials{}
	}
	c.Client = s3.NewFromConfig(cfg, func(o *s3.Options) {
		o.UsePathStyle = usePathStyle(ctx, o.BaseEndpoint != nil)
		// try and checksum do these, for all backends alike.
		o.Retryer = aws.NopRetryer{}
		o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired // many stores refuse its trailers
		o.APIOptions = append(o.APIOptions, signPortably)
		if cfg.ResponseChecksumValidation != aws.ResponseChecksumValidationWhenRequired { // some stores refuse the header
			o.APIOptions = append(o.APIOptions, askForChecksums)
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

// renew makes the next request read the configuration again, since the server has refused c.
// It returns false if several recent attempts have found no credentials.
func (s *s3Store) renew(c *connection) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current != c {
		return true
	}
	if c.nobody != nil && s.misses >= 3 && time.Since(c.made) < remote.MaxWait {
		return false
	}
	s.current = nil
	return true
}

// secrets returns the credentials that a server's message may repeat.
func (c *connection) secrets(ctx context.Context) []string {
	if !c.session {
		return nil // the secret key is never sent
	}
	keys, _ := c.Options().Credentials.Retrieve(ctx)
	return []string{keys.SessionToken}
}

// credentialError returns an error of the SDK without the secrets that it may quote.
func credentialError(err error) error {
	if _, ok := errors.AsType[*processcreds.ProviderError](err); ok {
		return errors.New("the AWS profile's credential_process failed or printed malformed credentials; " +
			"run it manually to see the error")
	}
	return err
}

// requesterPays reports whether the user agrees to pay for requests.
func requesterPays() bool {
	return slices.Contains([]string{"requester", "true", "1"}, strings.ToLower(os.Getenv("AWS_REQUEST_PAYER")))
}

// askForChecksums makes the server send the checksum of an object with it.
func askForChecksums(stack *middleware.Stack) error {
	if id := stack.ID(); id != "GetObject" && id != "HeadObject" {
		return nil
	}
	return smithyhttp.SetHeaderValue("X-Amz-Checksum-Mode", "ENABLED")(stack)
}

// signPortably keeps Accept-Encoding out of the signature, since Google Cloud Storage rewrites
// it before it checks. It also removes the parameter x-id, which S3 doesn't need, and some stores refuse.
func signPortably(stack *middleware.Stack) error {
	hide := editRequest("HideFromSignature", func(r *smithyhttp.Request) {
		r.Header.Del("Accept-Encoding")
		parameters := strings.Split(r.URL.RawQuery, "&")
		parameters = slices.DeleteFunc(parameters, func(p string) bool { return strings.HasPrefix(p, "x-id=") })
		r.URL.RawQuery = strings.Join(parameters, "&")
	})
	restore := editRequest("AcceptIdentity", func(r *smithyhttp.Request) { r.Header.Set("Accept-Encoding", "identity") })
	return errors.Join(stack.Finalize.Insert(hide, "Signing", middleware.Before), stack.Finalize.Insert(restore, "Signing", middleware.After))
}

// acceptEncoding returns an option that replaces the Accept-Encoding of signPortably.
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
