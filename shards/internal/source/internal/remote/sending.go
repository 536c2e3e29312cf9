package remote

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"
)

// PartsAtOnce is how many parts of one object are sent at once. They are read as they are sent.
const PartsAtOnce = 4

// PartsOf splits content into at most limit parts of the same size, apart from the last. The size is a
// multiple of remote.Network.UploadPart. There is at least one part.
func PartsOf(content *io.SectionReader, limit int64) []*io.SectionReader {
	unit := Network.UploadPart
	size := unit * ((content.Size()-1)/(unit*limit) + 1)
	parts := []*io.SectionReader{io.NewSectionReader(content, 0, min(size, content.Size()))}
	for off := size; off < content.Size(); off += size {
		parts = append(parts, io.NewSectionReader(content, off, min(size, content.Size()-off)))
	}
	return parts
}

// Sending returns the body for one try. It moves the deadline of once while it is read.
func Sending(ctx context.Context, content *io.SectionReader) io.ReadSeeker {
	body := io.NewSectionReader(content, 0, content.Size())
	return struct {
		io.Reader
		io.Seeker
	}{Watched(uncounted(ctx), body), body}
}

// uncounted returns a context whose bytes don't count as downloaded data.
func uncounted(ctx context.Context) context.Context {
	return context.WithValue(ctx, counterKey{}, nil)
}

// Allow gives the server more time than usual to answer the request of this try.
func Allow(ctx context.Context, more time.Duration) {
	ctx.Value(deadlineKey{}).(*time.Timer).Reset(deadlineOf(ctx) + more)
}

// CleaningUp returns a context for removing what a failed upload has left, even if ctx has ended.
func CleaningUp(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
}

// NewUpload returns a request that sends content. ctx must come from Try.
func NewUpload(ctx context.Context, method, url string, content *io.SectionReader) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return nil, errors.New("the object storage URL is malformed") // err may quote a signature
	}
	if content.Size() > 0 {
		req.ContentLength = content.Size()
		req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(Sending(ctx, content)), nil }
		req.Body, _ = req.GetBody()
	}
	return req, nil
}

// Exchange sends a request to a store. The caller closes the body of the response, which has a status
// of 2xx. For any other status, it returns a *Refusal that explain has completed.
func Exchange(c *http.Client, req *http.Request, explain func(r *Refusal, h http.Header, body []byte)) (*http.Response, error) {
	resp, err := c.Do(req)
	if err != nil {
		return nil, Unanswered(err)
	}
	if resp.StatusCode/100 == 2 {
		return resp, nil
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10)) // the status says enough without it
	r := &Refusal{Status: resp.StatusCode, Text: Answered(resp.StatusCode), After: RetryAfter(resp)}
	explain(r, resp.Header, body)
	return nil, r
}

// ReadAnswer reads and closes a body that isn't a file, such as a page of a listing. ctx must come
// from Try.
func ReadAnswer(ctx context.Context, resp *http.Response) ([]byte, error) {
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(Watched(uncounted(ctx), resp.Body), MaxGet))
	if err != nil {
		return nil, BrokeOff(int64(len(body)), resp.ContentLength, err)
	}
	return body, nil
}

// The advice of all stores.
const (
	AdviceFull     = "the object storage is full or over quota; free some space, or choose a different location: "
	AdviceReadOnly = "the object storage is read-only; choose a different location: "
)

// AdviceDenied returns the advice for credentials that lack the right to read, write or delete.
func AdviceDenied(verb string) string {
	return "access denied: the credentials do not have " + verb + " permission: "
}
