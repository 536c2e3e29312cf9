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

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Query parameters that continue a listing. ListObjectsV2 normally returns a continuation token, but servers that
// only support ListObjects (V1) respond in the V1 format, without one. Page.Next therefore has the form
// "parameter:value".
const (
	paramToken      = "continuation-token"
	paramStartAfter = "start-after" // takes a key; ListObjectsV2
	paramMarker     = "marker"      // takes a key; ListObjects (V1)
)

// s3Position holds the query parameter and value that select a page of a listing. The zero value selects the first
// page.
type s3Position struct{ param, value string }

// s3Listing is a ListObjects or ListObjectsV2 response. The SDK's parser is not used, because it handles only one
// version at a time, and mistakes an empty body or unrelated XML for an empty bucket.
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
	var pos s3Position
	pos.param, pos.value, _ = strings.Cut(token, ":")
	listed, err := s.fetchPage(ctx, bucket, prefix, delimiter, pos)
	if pos.param == paramStartAfter && isStartAfterUnsupported(pos.value, listed, err) {
		pos.param = paramMarker
		listed, err = s.fetchPage(ctx, bucket, prefix, delimiter, pos)
	}
	if err != nil {
		return remote.Page{}, err
	}
	found := remote.Page{Dirs: listed.Prefixes}
	for _, o := range listed.Contents {
		tag := strings.Trim(o.ETag, `"`)
		if tag == "" { // fall back as remote.TagOf does; versitygw has no ETag for files that it didn't write
			modified, _ := smithytime.ParseDateTime(o.LastModified)
			tag = modified.UTC().Format(http.TimeFormat)
		}
		found.Objects = append(found.Objects, remote.Object{Key: o.Key, Size: *o.Size, Tag: tag})
	}
	if listed.hasMorePages() {
		pos, err = listed.nextPosition(pos)
		found.Next = pos.param + ":" + pos.value
	}
	return found, err
}

// isStartAfterUnsupported reports whether the server rejected or ignored the start-after parameter. page and err are
// the result of a listing request with start-after set to key.
func isStartAfterUnsupported(key string, page *s3Listing, err error) bool {
	if err != nil {
		return remote.IsRejected(err)
	}
	return page.endsAtOrBefore(key)
}

// fetchPage requests and parses the listing page that starts at pos.
func (s *s3Store) fetchPage(ctx context.Context, bucket, prefix, delimiter string, pos s3Position) (*s3Listing, error) {
	var listed s3Listing
	// Servers differ in how they encode keys, so request URL encoding only if a key has a character that is invalid
	// in XML.
	for _, encoding := range []types.EncodingType{"", types.EncodingTypeUrl} {
		var body []byte
		err := s.call(ctx, "read", bucket, func(c *s3.Client, region func(*s3.Options)) (err error) {
			keep := s3.WithAPIOptions(captureBody(&body))
			if pos.param == paramMarker {
				in := &s3.ListObjectsInput{Bucket: &bucket, Prefix: &prefix, Delimiter: nilIfEmpty(delimiter), EncodingType: encoding, Marker: &pos.value}
				_, err = c.ListObjects(ctx, in, region, keep)
				return err
			}
			in := &s3.ListObjectsV2Input{Bucket: &bucket, Prefix: &prefix, Delimiter: nilIfEmpty(delimiter), EncodingType: encoding}
			switch pos.param {
			case paramToken:
				in.ContinuationToken = &pos.value
			case paramStartAfter:
				in.StartAfter = &pos.value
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
	return nil, remote.InvalidListingError("AWS_ENDPOINT_URL")
}

// nilIfEmpty returns a pointer to value, or nil if value is empty so that the SDK omits the parameter.
func nilIfEmpty(value string) *string {
	if value == "" {
		return nil
	}
	return &value
}

// captureBody returns an SDK option that stores the body of a successful response in *body instead of parsing it. The
// SDK still parses error responses, including those with status 200.
func captureBody(body *[]byte) func(*middleware.Stack) error {
	keep := middleware.DeserializeMiddlewareFunc("KeepBody",
		func(
			ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler,
		) (middleware.DeserializeOutput, middleware.Metadata, error) {
			out, metadata, err := next.HandleDeserialize(ctx, in)
			resp, ok := out.RawResponse.(*smithyhttp.Response)
			if err != nil || !ok || resp.StatusCode/100 != 2 {
				return out, metadata, err
			}
			*body, err = remote.ReadBody(ctx, resp.Response)
			resp.Body = http.NoBody
			if rootElement(*body) == "Error" {
				resp.Body = io.NopCloser(bytes.NewReader(*body))
			}
			return out, metadata, err
		})
	return func(stack *middleware.Stack) error { return stack.Deserialize.Add(keep, middleware.After) }
}

// rootElement returns the name of an XML document's root element, or "" if there is none.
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

// parse resets l and fills it from an XML response body, unescaping any URL-encoded keys.
func (l *s3Listing) parse(body []byte) error {
	*l = s3Listing{}
	if err := xml.Unmarshal(body, l); err != nil {
		return err
	}
	if l.XMLName.Local != "ListBucketResult" && l.IsTruncated == nil { // some servers use a different root element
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

// hasMorePages reports whether more pages may follow. If the server omitted IsTruncated, a full page or a
// continuation marker counts as truncated.
func (l *s3Listing) hasMorePages() bool {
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

// maxKey returns the greatest key or prefix on the page, or "" if the page is empty.
func (l *s3Listing) maxKey() string {
	return slices.Max(slices.Concat(l.keys(), l.Prefixes, []string{""}))
}

// endsAtOrBefore reports whether the page is nonempty and none of its entries sorts after key.
func (l *s3Listing) endsAtOrBefore(key string) bool {
	last := l.maxKey()
	return last != "" && last <= key
}

// nextPosition returns the position of the page that follows l, a truncated page that was requested at pos.
func (l *s3Listing) nextPosition(pos s3Position) (s3Position, error) {
	switch last := l.maxKey(); {
	case l.NextContinuationToken != "":
		return s3Position{paramToken, l.NextContinuationToken}, nil
	case l.NextMarker != "":
		return s3Position{paramMarker, l.NextMarker}, nil
	case last == "":
		return pos, remote.IncompleteError("a truncated listing page is empty and has no continuation token")
	case !slices.IsSorted(l.keys()): // the remaining keys might not sort after this page
		return pos, remote.IncompleteError("a truncated listing page is not sorted and has no continuation token")
	case pos.param == paramMarker:
		return s3Position{paramMarker, last}, nil
	default:
		return s3Position{paramStartAfter, last}, nil
	}
}
