//go:build !nocloud

package s3_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"
	"testing/synctest"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// tokenlessListingHandler serves b like an S3 server that does not support continuation tokens. A listing resumes
// after the key in the named query parameter. In responses, element replaces NextContinuationToken, with $1 expanded
// to the page's last key.
func tokenlessListingHandler(b *testserver.Bucket, parameter, element string) http.HandlerFunc {
	token := regexp.MustCompile(`<NextContinuationToken>(.*)</NextContinuationToken>`)
	return func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		if !query.Has("prefix") {
			b.ServeHTTP(w, r)
			return
		}
		query.Set("list-type", "2")
		query.Set("continuation-token", query.Get(parameter))
		r.URL.RawQuery = query.Encode()
		answer := httptest.NewRecorder()
		b.ServeHTTP(answer, r)
		w.WriteHeader(answer.Code)
		w.Write(token.ReplaceAll(answer.Body.Bytes(), []byte(element)))
	}
}

func TestS3ListingWithoutContinuationTokens(t *testing.T) {
	for name, c := range map[string]struct {
		parameter, element string
		fault              testserver.Fault
	}{
		"the first version":   {"marker", "", nil},
		"with NextMarker":     {"marker", "<NextMarker>$1</NextMarker>", nil},
		"only start-after":    {"start-after", "", nil},
		"refused start-after": {"marker", "", sourcetest.RejectUnless(501, "NotImplemented", func(r *http.Request) bool { return !r.URL.Query().Has("start-after") })},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := sourcetest.NewBucket()
				s, _ := sourcetest.Serve(t, tokenlessListingHandler(b, c.parameter, c.element))
				s.SetFault(c.fault)
				sourcetest.TestBackend(t, "s3://bkt/", true, b.Put)
				remote.Network.UploadPartSize = 1000
				sourcetest.TestWrites(t, "s3://bkt/")
			})
		})
	}
}

func TestS3NonstandardListingResponses(t *testing.T) {
	const truncated, whole = "<IsTruncated>true</IsTruncated>", "<IsTruncated>false</IsTruncated>"
	objects := func(keys ...string) string {
		return sourcetest.FormatAndJoin("<Contents><Key>%s</Key><Size>1</Size></Contents>", keys, "")
	}
	type answers = map[string]string // responses keyed by "parameter=value"; "" is the default
	for name, c := range map[string]struct {
		answers answers
		want    string // expected names, or "" for ErrIncomplete
	}{
		"no way on":          {answers{"": truncated + objects("d/a", "d/b")}, ""},
		"empty":              {answers{"": truncated}, ""},
		"empty later":        {answers{"": truncated + objects("d/a"), "start-after=d/a": truncated}, ""},
		"not sorted":         {answers{"": truncated + objects("d/c", "d/a"), "start-after=d/c": whole}, ""},
		"another prefix":     {answers{"": whole + objects("d%2Fa")}, ""},
		"only a token":       {answers{"": "<NextContinuationToken>x:y</NextContinuationToken>" + objects("d/a"), "continuation-token=x:y": objects("d/b")}, "a b"},
		"only a full page":   {answers{"": "<MaxKeys>1</MaxKeys>" + objects("d/a"), "start-after=d/a": objects("d/b")}, "a b"},
		"plain keys":         {answers{"": whole + objects("d/a+%41")}, "a+%41"},
		"encoded keys":       {answers{"": whole + "<EncodingType>url</EncodingType>" + objects("d%2Fa%2B+b")}, "a+ b"},
		"a control code":     {answers{"": whole + objects("d/&#x1;"), "encoding-type=url": whole + "<EncodingType>url</EncodingType>" + objects("d/%01")}, "\x01"},
		"always a delimiter": {answers{"": whole + objects("d/a") + "<CommonPrefixes><Prefix>d/e</Prefix></CommonPrefixes>", "prefix=d/e/": whole + objects("d/e/b")}, "a e/b"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sourcetest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					answer := c.answers[""]
					for name, values := range r.URL.Query() {
						if other, ok := c.answers[name+"="+values[0]]; ok {
							answer = other
						}
					}
					fmt.Fprintf(w, "<ListBucketResult>%s</ListBucketResult>", answer)
				}))
				files, err := source.Objects(t.Context(), "s3://bkt/d/")
				if got := sourcetest.RelativeNames("s3://bkt/d/", files); got != c.want || errors.Is(err, remote.ErrIncomplete) != (c.want == "") {
					t.Errorf("%q, want %q: %v", got, c.want, err)
				}
			})
		})
	}
}
