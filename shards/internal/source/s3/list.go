//go:build !nocloud

package s3

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/middleware"
	smithytime "github.com/aws/smithy-go/time"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// S3 has two versions of its listing. In the second, a truncated page has a token for the next one.
// Stores that know only the first version answer our request as if it were one of those, without a
// token. So page.next begins with the parameter that continues the listing, and a colon.
const (
	byToken      = "continuation-token"
	byStartAfter = "start-after" // a key, in the second version
	byMarker     = "marker"      // a key, in the first version
)

// s3Position is the start of a page. The zero value is the start of the listing.
type s3Position struct{ by, value string }

// s3Listing is a page in either version. The SDK's own parser knows one version at a time, and takes
// an empty answer or any other XML for an empty bucket.
type s3Listing struct {
	XMLName               xml.Name
	IsTruncated           *bool
	MaxKeys               int
	EncodingType          string
	NextContinuationToken string
	NextMarker            string
	Contents              []struct {
		Key, ETag, LastModified string
		Size                    *int64
	}
	Prefixes []string `xml:"CommonPrefixes>Prefix"`
}

func (s *s3Store) Page(ctx context.Context, bucket, prefix, delimiter, token string) (remote.Page, error) {
	var at s3Position
	at.by, at.value, _ = strings.Cut(token, ":")
	listed, err := s.listAt(ctx, bucket, prefix, delimiter, at)
	if at.by == byStartAfter && (remote.Rejected(err) || err == nil && listed.endsBy(at.value)) { // the store doesn't know that parameter
		at.by = byMarker
		listed, err = s.listAt(ctx, bucket, prefix, delimiter, at)
	}
	if err != nil {
		return remote.Page{}, err
	}
	found := remote.Page{Dirs: listed.Prefixes}
	for _, o := range listed.Contents {
		tag := strings.Trim(o.ETag, `"`)
		if tag == "" { // as remote.TagOf; versitygw has none for files that it hasn't written
			modified, _ := smithytime.ParseDateTime(o.LastModified)
			tag = modified.UTC().Format(http.TimeFormat)
		}
		found.Objects = append(found.Objects, remote.Object{Key: o.Key, Size: *o.Size, Tag: tag})
	}
	if listed.truncated() {
		at, err = listed.next(at)
		found.Next = at.by + ":" + at.value
	}
	return found, err
}

// listAt requests and parses a page.
func (s *s3Store) listAt(ctx context.Context, bucket, prefix, delimiter string, at s3Position) (*s3Listing, error) {
	var listed s3Listing
	// Stores differ in how they encode keys, so ask for that only if a key has a character that XML forbids.
	for _, encoding := range []types.EncodingType{"", types.EncodingTypeUrl} {
		var body []byte
		err := s.call(ctx, "read", bucket, func(c *s3.Client, region func(*s3.Options)) (err error) {
			keep := s3.WithAPIOptions(keepBody(&body))
			if at.by == byMarker {
				in := &s3.ListObjectsInput{Bucket: &bucket, Prefix: &prefix, Delimiter: optional(delimiter), EncodingType: encoding, Marker: &at.value}
				_, err = c.ListObjects(ctx, in, region, keep)
				return err
			}
			in := &s3.ListObjectsV2Input{Bucket: &bucket, Prefix: &prefix, Delimiter: optional(delimiter), EncodingType: encoding}
			switch at.by {
			case byToken:
				in.ContinuationToken = &at.value
			case byStartAfter:
				in.StartAfter = &at.value
			}
			_, err = c.ListObjectsV2(ctx, in, region, keep)
			return err
		})
		if err != nil {
			return nil, err
		}
		err = listed.parse(body)
		if err == nil {
			return &listed, nil
		}
		if syntax, ok := errors.AsType[*xml.SyntaxError](err); !ok || !strings.Contains(syntax.Msg, "illegal character") {
			break
		}
	}
	return nil, remote.NoListing("AWS_ENDPOINT_URL")
}

// optional returns nil for "", so that the SDK leaves out the parameter.
func optional(value string) *string {
	if value == "" {
		return nil
	}
	return &value
}

// keepBody returns an option that moves the body of a successful answer to *body. It leaves an error
// to the SDK, also if that has the status 200.
func keepBody(body *[]byte) func(*middleware.Stack) error {
	keep := middleware.DeserializeMiddlewareFunc("KeepBody",
		func(ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler) (middleware.DeserializeOutput, middleware.Metadata, error) {
			out, metadata, err := next.HandleDeserialize(ctx, in)
			resp, ok := out.RawResponse.(*smithyhttp.Response)
			if err != nil || !ok || resp.StatusCode/100 != 2 {
				return out, metadata, err
			}
			*body, err = remote.ReadAnswer(ctx, resp.Response)
			resp.Body = http.NoBody
			if rootElement(*body) == "Error" {
				resp.Body = io.NopCloser(bytes.NewReader(*body))
			}
			return out, metadata, err
		})
	return func(stack *middleware.Stack) error { return stack.Deserialize.Add(keep, middleware.After) }
}

// rootElement returns the name of the first element of XML, or "".
func rootElement(text []byte) string {
	decoder := xml.NewDecoder(bytes.NewReader(text))
	for {
		token, err := decoder.Token()
		if err != nil {
			return ""
		}
		if start, ok := token.(xml.StartElement); ok {
			return start.Name.Local
		}
	}
}

// parse replaces l with the page in an answer, and decodes its keys.
func (l *s3Listing) parse(body []byte) error {
	*l = s3Listing{}
	if err := xml.Unmarshal(body, l); err != nil {
		return err
	}
	if l.XMLName.Local != "ListBucketResult" && l.IsTruncated == nil { // some stores have another name for it
		return errors.New("the response is not a bucket listing")
	}
	keys := []*string{&l.NextMarker}
	for i := range l.Contents {
		o := &l.Contents[i]
		if o.Key == "" || o.Size == nil || *o.Size < 0 {
			return errors.New("an object in the bucket listing has no key or size")
		}
		keys = append(keys, &o.Key)
	}
	if !strings.EqualFold(l.EncodingType, "url") {
		return nil
	}
	for i := range l.Prefixes {
		keys = append(keys, &l.Prefixes[i])
	}
	for _, key := range keys {
		plain, err := url.QueryUnescape(*key)
		if err != nil {
			return err
		}
		*key = plain
	}
	return nil
}

// truncated reports whether more pages may follow.
func (l *s3Listing) truncated() bool {
	if l.IsTruncated != nil {
		return *l.IsTruncated
	}
	const usualMaxKeys = 1000
	full := len(l.Contents)+len(l.Prefixes) >= cmp.Or(l.MaxKeys, usualMaxKeys)
	return full || l.NextContinuationToken != "" || l.NextMarker != ""
}

// keys returns the keys of the objects, in the server's order.
func (l *s3Listing) keys() (keys []string) {
	for _, o := range l.Contents {
		keys = append(keys, o.Key)
	}
	return keys
}

// last returns the greatest key or prefix, or "" if the page is empty.
func (l *s3Listing) last() string {
	return slices.Max(slices.Concat(l.keys(), l.Prefixes, []string{""}))
}

// endsBy reports whether the page has entries, and none of them follows key.
func (l *s3Listing) endsBy(key string) bool {
	last := l.last()
	return last != "" && last <= key
}

// next returns the position after a truncated page that began at at.
func (l *s3Listing) next(at s3Position) (s3Position, error) {
	switch last := l.last(); {
	case l.NextContinuationToken != "":
		return s3Position{byToken, l.NextContinuationToken}, nil
	case l.NextMarker != "":
		return s3Position{byMarker, l.NextMarker}, nil
	case last == "":
		return at, remote.Incomplete("a truncated listing page is empty and has no continuation token")
	case !slices.IsSorted(l.keys()): // the missing keys needn't follow the last one
		return at, remote.Incomplete("a truncated listing page is not sorted and has no continuation token")
	case at.by == byMarker:
		return s3Position{byMarker, last}, nil
	default:
		return s3Position{byStartAfter, last}, nil
	}
}
