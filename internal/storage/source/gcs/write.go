//go:build !nocloud

package gcs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// gcsUpload holds the state of a resumable upload. Chunks are sent sequentially, and the size of each but the last is
// a multiple of 256 KiB.
type gcsUpload struct {
	client     *http.Client
	content    *io.SectionReader
	crc32c     string
	sessionURL string // grants write access to the object, so it must not appear in messages

	committed int64 // number of bytes that the server has acknowledged
	done      bool
}

func (g *gcsStore) Put(ctx context.Context, bucket, key string, content *io.SectionReader, previous *remote.File, retrier *remote.Retrier) error {
	sum, err := remote.HashOf(crc32.New(remote.Castagnoli), content)
	if err != nil {
		return err
	}
	generation := "0" // requires that the object does not exist
	if previous != nil {
		generation = previous.Tag
	}
	name := "gs://" + bucket + "/" + key
	for round := 1; ; round++ {
		u := &gcsUpload{client: g.client, content: content, crc32c: sum}
		err := retrier.Try(ctx, name, remote.FewTries, func(ctx context.Context) (err error) {
			u.sessionURL, err = g.startUpload(ctx, bucket, key, generation, u)
			return err
		})
		for err == nil && !u.done {
			err = retrier.Try(ctx, name, remote.FewTries, u.sendChunk)
		}
		if err != nil && u.sessionURL != "" {
			u.cancel(ctx)
		}
		r, refused := errors.AsType[*remote.StatusError](err)
		if refused && r.Status == http.StatusPreconditionFailed {
			return remote.ErrPreconditionFailed
		}
		// The server terminates a session when it expires, or when the uploaded data fails the checksum.
		ended := refused && u.sessionURL != "" && (r.Status == http.StatusBadRequest || errors.Is(r, fs.ErrNotExist))
		if !ended || round == remote.FewTries {
			return err
		}
	}
}

// startUpload starts a resumable upload, and returns its session URL.
func (g *gcsStore) startUpload(ctx context.Context, bucket, key, generation string, u *gcsUpload) (string, error) {
	metadata, err := json.Marshal(map[string]string{"name": key, "crc32c": u.crc32c, "contentType": "application/octet-stream"})
	if err != nil {
		return "", err
	}
	resp, err := g.call(ctx, gcsCall{
		method: http.MethodPost,
		api:    "/upload/storage/v1",
		bucket: bucket,
		query:  url.Values{"uploadType": {"resumable"}, "name": {key}, "ifGenerationMatch": {generation}},
		header: http.Header{"Content-Type": {"application/json"}, "X-Upload-Content-Length": {fmt.Sprint(u.content.Size())}},
		body:   string(metadata),
	})
	if err != nil {
		return "", err
	}
	resp.Body.Close()
	session, err := resp.Location()
	if err != nil {
		return "", errors.New("the server did not return an upload session URL; check STORAGE_EMULATOR_HOST")
	}
	return session.String(), nil
}

// sendChunk uploads the next chunk. It is safe to retry, because the server ignores bytes that it has already
// received.
func (u *gcsUpload) sendChunk(ctx context.Context) error {
	size := u.content.Size()
	end := min(u.committed+remote.Network.UploadPartSize, size)
	req, err := remote.NewUpload(ctx, http.MethodPut, u.sessionURL, io.NewSectionReader(u.content, u.committed, end-u.committed))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", u.committed, end-1, size))
	if end == u.committed {
		req.Header.Set("Content-Range", fmt.Sprintf("bytes */%d", size))
	}
	var committed int64 // may be less than the amount sent
	resp, err := remote.Exchange(u.client, req, func(r *remote.StatusError, h http.Header, body []byte) {
		annotateError(r, http.MethodPut, body, req.URL.Query().Get("upload_id"))
		if r.Status == http.StatusPermanentRedirect { // 308 means "Resume Incomplete" in this API
			r.Again = true
			if last, ok := strings.CutPrefix(h.Get("Range"), "bytes=0-"); ok {
				fmt.Sscan(last, &committed)
				committed++
			}
		}
	})
	if u.committed < committed && committed <= size {
		u.committed = committed
		return nil
	}
	if err != nil {
		return err
	}
	var stored gcsObject
	if err := readJSON(ctx, resp, &stored); err != nil {
		return err
	}
	hasWrongChecksum := stored.CRC32C != u.crc32c && stored.CRC32C != ""
	isCorrupt := stored.Size != size || hasWrongChecksum
	if isCorrupt || stored.Generation == "" {
		return &remote.StatusError{Text: fmt.Sprintf("upload is corrupt: the server stored %d bytes with CRC-32C %q, "+
			"but expected %d bytes with %q; remove the object", stored.Size, stored.CRC32C, size, u.crc32c)}
	}
	u.done = true
	return nil
}

// cancel aborts the upload session. Errors are ignored, because an abandoned session costs nothing and expires after
// a week.
func (u *gcsUpload) cancel(ctx context.Context) {
	ctx, cancel := remote.CleanupContext(ctx)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodDelete, u.sessionURL, nil)
	if err != nil {
		return
	}
	if resp, err := u.client.Do(req); err == nil {
		resp.Body.Close()
	}
}
