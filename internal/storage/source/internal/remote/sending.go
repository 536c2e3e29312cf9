package remote

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"
)

// MaxParallelParts is the number of parts of one object that are uploaded concurrently. Parts are streamed, not
// buffered.
const MaxParallelParts = 4

// SplitParts splits content into at least one and at most limit parts. All parts but the last have the same size,
// which is a multiple of Network.UploadPartSize.
func SplitParts(content *io.SectionReader, limit int64) []*io.SectionReader {
	unit := Network.UploadPartSize
	size := unit * ((content.Size()-1)/(unit*limit) + 1)
	parts := []*io.SectionReader{io.NewSectionReader(content, 0, min(size, content.Size()))}
	for off := size; off < content.Size(); off += size {
		parts = append(parts, io.NewSectionReader(content, off, min(size, content.Size()-off)))
	}
	return parts
}

// NewUploadBody returns a request body for one attempt to upload content. Reading from it extends the attempt's
// deadline.
func NewUploadBody(ctx context.Context, content *io.SectionReader) io.ReadSeeker {
	body := io.NewSectionReader(content, 0, content.Size())
	return struct {
		io.Reader
		io.Seeker
	}{WatchBody(withoutByteCounter(ctx), body), body}
}

// withoutByteCounter returns a context in which transferred bytes are not counted as downloaded data.
func withoutByteCounter(ctx context.Context) context.Context {
	return context.WithValue(ctx, counterKey{}, nil)
}

// ExtendDeadline restarts the current attempt's deadline with extra time added. ctx must come from Try.
func ExtendDeadline(ctx context.Context, extra time.Duration) {
	ctx.Value(deadlineKey{}).(*time.Timer).Reset(attemptTimeout(ctx) + extra)
}

// CleanupContext returns a short-lived context for cleaning up after a failed upload. It is usable even if ctx is
// done.
func CleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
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
		req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(NewUploadBody(ctx, content)), nil }
		req.Body, _ = req.GetBody()
	}
	return req, nil
}

// Exchange sends req to an object store, and returns the response if it has a 2xx status. The caller must close the
// body. For any other status, it returns a *StatusError, after calling annotate to add details.
func Exchange(c *http.Client, req *http.Request, annotate func(r *StatusError, h http.Header, body []byte)) (*http.Response, error) {
	resp, err := c.Do(req)
	if err != nil {
		return nil, TransportError(err)
	}
	if resp.StatusCode/100 == 2 {
		return resp, nil
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10)) // if this fails, the status code is enough
	r := &StatusError{Status: resp.StatusCode, Text: StatusMessage(resp.StatusCode), After: RetryAfter(resp)}
	annotate(r, resp.Header, body)
	return nil, r
}

// ReadBody reads and closes the body of an API response, such as a listing page, without counting it as downloaded
// data. ctx must come from Try.
func ReadBody(ctx context.Context, resp *http.Response) ([]byte, error) {
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(WatchBody(withoutByteCounter(ctx), resp.Body), MaxBodySize))
	if err != nil {
		return nil, InterruptedError(int64(len(body)), resp.ContentLength, err)
	}
	return body, nil
}

// Error message prefixes shared by all object stores.
const (
	AdviceFull     = "the object storage is full or over quota; free some space, or choose a different location: "
	AdviceReadOnly = "the object storage is read-only; choose a different location: "
)

// AdviceDenied returns the error message prefix for a missing permission. verb is "read", "write" or "delete".
func AdviceDenied(verb string) string {
	return "access denied: the credentials do not have " + verb + " permission: "
}
