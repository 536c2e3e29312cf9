//go:build !nocloud

package s3_test

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestS3ReadsTolerateServerQuirks(t *testing.T) {
	for name, f := range map[string]testserver.Fault{
		"Google rewrites Accept-Encoding": sourcetest.RejectUnless(403, "SignatureDoesNotMatch", func(r *http.Request) bool {
			return !strings.Contains(r.Header.Get("Authorization"), "accept-encoding") && r.Header.Get("Accept-Encoding") == "identity"
		}),
		"a policy for a prefix": sourcetest.RejectUnless(403, "AccessDenied", func(r *http.Request) bool {
			return r.URL.Path == "/bkt/train/x" || strings.HasPrefix(r.FormValue("prefix"), "train/")
		}),
		"a slow listing": testserver.First(10, sourcetest.RejectUnless(503, "SlowDown", func(r *http.Request) bool { return r.Method == http.MethodHead })),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := sourcetest.NewStore(t)
				s.Put("train/x", sourcetest.Content("x", 10))
				s.SetFault(f)
				sourcetest.CheckReads(t, sourcetest.List(t, "s3://bkt/train"), sourcetest.Content("x", 10))
				if _, err := source.Sibling(t.Context(), sourcetest.List(t, "s3://bkt/train/*"), "y"); !errors.Is(err, fs.ErrNotExist) {
					t.Errorf("a missing file: %v", err)
				}
			})
		})
	}
}

func TestRequesterPaysRequiresOptIn(t *testing.T) {
	for _, payer := range []string{"", "requester"} {
		synctest.Test(t, func(t *testing.T) {
			s := sourcetest.NewStore(t)
			t.Setenv("AWS_REQUEST_PAYER", payer)
			s.Put("x", sourcetest.Content("x", 10))
			s.SetFault(sourcetest.RejectUnless(403, "AccessDenied", func(r *http.Request) bool {
				return r.Header.Get("X-Amz-Request-Payer") == "requester" && strings.Contains(r.Header.Get("Authorization"), "request-payer")
			}))
			if payer != "" {
				sourcetest.CheckReads(t, sourcetest.List(t, "s3://bkt/"), sourcetest.Content("x", 10))
			} else if _, err := source.List(t.Context(), "s3://bkt/"); err == nil || !strings.Contains(err.Error(), "set AWS_REQUEST_PAYER") {
				t.Errorf("without consent: %v", err)
			}
		})
	}
}

// useAWSConfigFile writes text to a temporary file, and sets the named environment variable to its path. It clears
// AWS_ACCESS_KEY_ID, which would take precedence over the file.
func useAWSConfigFile(t *testing.T, variable, text string) {
	name := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv(variable, name)
	t.Setenv("AWS_ACCESS_KEY_ID", "")
}

// When a session token expires, the client reloads the credentials file, which another program may have updated. If
// the token is still expired, the error must not reveal it.
func TestExpiredTokenReloadsCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sourcetest.NewStore(t)
		s.Put("x", sourcetest.Content("x", 10))
		rotate := func(token string) {
			useAWSConfigFile(t, "AWS_SHARED_CREDENTIALS_FILE", "[default]\naws_access_key_id=k\naws_secret_access_key=s\naws_session_token="+token)
			s.SetFault(sourcetest.RejectUnless(400, "ExpiredToken", func(r *http.Request) bool { return r.Header.Get("X-Amz-Security-Token") == token }))
		}
		rotate("one")
		f := sourcetest.List(t, "s3://bkt/x")
		rotate("two")
		sourcetest.CheckReads(t, f, sourcetest.Content("x", 10))
		rotate("message") // this token also appears in the server's error text
		sourcetest.List(t, "s3://bkt/x")
		s.SetFault(testserver.Status(400, "ExpiredToken"))
		if _, err := source.List(t.Context(), "s3://bkt/"); err == nil || !strings.Contains(err.Error(), "renew them") || strings.Contains(err.Error(), "message") {
			t.Errorf("got error %v, want renewal advice that does not reveal the token", err)
		}
	})
}

// Web identity credentials are requested again if the first attempt fails, and are renewed before they expire.
func TestRoleCredentialsAreRetriedAndRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sourcetest.NewStore(t)
		s.Put("x", sourcetest.Content("x", 10))
		useAWSConfigFile(t, "AWS_WEB_IDENTITY_TOKEN_FILE", "identity")
		t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/reader")
		t.Setenv("AWS_ENDPOINT_URL_STS", "http://store.test")
		var fetches atomic.Int64
		s.SetFault(func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
			switch {
			case r.Header.Get("Authorization") != "":
				return w
			case r.Method != http.MethodPost || fetches.Add(1) == 1:
				return testserver.Status(403, "AccessDenied")(i, w, r)
			}
			fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
				<AccessKeyId>k</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>%s</Expiration>
				</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`, time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
			return nil
		})
		f := sourcetest.List(t, "s3://bkt/x")
		time.Sleep(59 * time.Minute) // uses synctest's fake clock
		if sourcetest.CheckReads(t, f, sourcetest.Content("x", 10)); fetches.Load() != 3 {
			t.Errorf("%d fetches, want 3", fetches.Load())
		}
	})
}

// The output of a credential_process may contain secrets, so it must not appear in errors, although the AWS SDK
// quotes it.
func TestCredentialProcessOutputIsRedacted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sourcetest.NewStore(t).SetFault(testserver.Status(403, "AccessDenied"))
		useAWSConfigFile(t, "AWS_CONFIG_FILE", "[default]\ncredential_process = echo hush\n")
		if _, err := source.List(t.Context(), "s3://bkt/"); err == nil || !strings.Contains(err.Error(), "credential_process") || strings.Contains(err.Error(), "hush") {
			t.Errorf("got error %v, want one that mentions credential_process but not its output", err)
		}
	})
}

func TestChecksumValidationSettingIsHonored(t *testing.T) {
	for setting, want := range map[string]string{"": "ENABLED", "when_supported": "ENABLED", "when_required": ""} {
		synctest.Test(t, func(t *testing.T) {
			s := sourcetest.NewStore(t)
			t.Setenv("AWS_RESPONSE_CHECKSUM_VALIDATION", setting)
			s.Put("x", sourcetest.Content("x", 100))
			var modes []string
			s.SetFault(testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
				modes = append(modes, r.Method+" "+r.Header.Get("X-Amz-Checksum-Mode"))
			}))
			_, err := sourcetest.ReadSequential(t.Context(), sourcetest.List(t, "s3://bkt/x"))
			if err != nil || !slices.Equal(modes, []string{"HEAD " + want, "GET " + want}) {
				t.Errorf("%q: %v, with the modes %q", setting, err, modes)
			}
		})
	}
}

func TestS3Conformance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sourcetest.TestBackend(t, "s3://bkt/", true, sourcetest.NewStore(t).Put)
		remote.Network.UploadPartSize = 1000
		sourcetest.TestWrites(t, "s3://bkt/")
		sourcetest.TestUncleanKeys(t, "s3://bkt/", "/b.bin", "sub//b.bin", "./b.bin", "sub/../b.bin", "b.bin/")
		sourcetest.TestRace(t, "s3://bkt/whole", 10)
		sourcetest.TestRace(t, "s3://bkt/parts", 2500)
	})
}

// Without credentials, a public bucket is read with unsigned requests. An unresponsive EC2 metadata service delays
// the read by at most two seconds.
func TestAnonymousAccessToPublicBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sourcetest.NewStore(t)
		t.Setenv("AWS_ACCESS_KEY_ID", "")
		t.Setenv("AWS_EC2_METADATA_DISABLED", "false")
		s.Put("x", sourcetest.Content("x", 10))
		s.SetFault(testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Authorization") != "" {
				t.Error("a signature without credentials")
			}
		}))
		start := time.Now()
		sourcetest.CheckReads(t, sourcetest.List(t, "s3://bkt/x"), sourcetest.Content("x", 10))
		if took := time.Since(start); took == 0 || took > 2*time.Second {
			t.Errorf("the read took %v, want more than 0 and at most 2s", took)
		}
	})
}

// The client follows a redirect to the bucket's region. If the redirect names no region, the error suggests setting
// AWS_REGION.
func TestRegionRedirectIsFollowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sourcetest.NewStore(t)
		s.Put("x", sourcetest.Content("x", 10))
		s.SetFault(func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
			if strings.Contains(r.Header.Get("Authorization"), "/eu-north-1/") {
				return w
			}
			w.Header().Set("X-Amz-Bucket-Region", "eu-north-1")
			return testserver.Status(http.StatusMovedPermanently, "PermanentRedirect")(i, w, r)
		})
		sourcetest.CheckReads(t, sourcetest.List(t, "s3://bkt/x"), sourcetest.Content("x", 10))
		if n := len(s.Requests("")); n != 4 {
			t.Errorf("got %d requests, want 4: %v", n, s.Requests(""))
		}
		s.SetFault(testserver.Status(http.StatusMovedPermanently, "PermanentRedirect"))
		if _, err := source.List(t.Context(), "s3://bkt/x"); err == nil || !strings.Contains(err.Error(), "set AWS_REGION") {
			t.Errorf("got error %v, want one that suggests AWS_REGION", err)
		}
	})
}
