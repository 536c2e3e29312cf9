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

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// gcsUpload holds the state of a resumable upload. Chunks are sent sequentially, and the size of each but the last is
// a multiple of 256 KiB.
type gcsUpload struct {
	client  *http.Client
	content *io.SectionReader
	crc32c  string
	session string // grants write access to the object, so it must not appear in messages

	kept int64 // number of bytes that the server has acknowledged
	done bool
}

func (g *gcs) Put(ctx context.Context, bucket, key string, content *io.SectionReader, over *remote.File) error {
	sum, err := remote.HashOf(crc32.New(remote.Castagnoli), content)
	if err != nil {
		return err
	}
	generation := "0" // requires that the object does not exist
	if over != nil {
		generation = over.Tag
	}
	name := "gs://" + bucket + "/" + key
	for round := 1; ; round++ {
		u := &gcsUpload{client: g.client, content: content, crc32c: sum}
		err := remote.Try(ctx, name, remote.FewTries, func(ctx context.Context) (err error) {
			u.session, err = g.begin(ctx, bucket, key, generation, u)
			return err
		})
		for err == nil && !u.done {
			err = remote.Try(ctx, name, remote.FewTries, u.sendChunk)
		}
		if err != nil && u.session != "" {
			u.cancel(ctx)
		}
		r, refused := errors.AsType[*remote.Refusal](err)
		if refused && r.Status == http.StatusPreconditionFailed {
			return remote.ErrTaken
		}
		// The server terminates a session when it expires, or when the uploaded data fails the checksum.
		ended := refused && u.session != "" && (r.Status == http.StatusBadRequest || errors.Is(r, fs.ErrNotExist))
		if !ended || round == remote.FewTries {
			return err
		}
	}
}

// startUpload starts a resumable upload, and returns its session URL.
func (g *gcs) begin(ctx context.Context, bucket, key, generation string, u *gcsUpload) (string, error) {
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
	end := min(u.kept+remote.Network.UploadPart, size)
	req, err := remote.NewUpload(ctx, http.MethodPut, u.session, io.NewSectionReader(u.content, u.kept, end-u.kept))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", u.kept, end-1, size))
	if end == u.kept {
		req.Header.Set("Content-Range", fmt.Sprintf("bytes */%d", size))
	}
	var kept int64 // may be less than the amount sent
	resp, err := remote.Exchange(u.client, req, func(r *remote.Refusal, h http.Header, body []byte) {
		explainGCS(r, http.MethodPut, body, req.URL.Query().Get("upload_id"))
		if r.Status == http.StatusPermanentRedirect { // 308 means "Resume Incomplete" in this API
			r.Again = true
			if last, ok := strings.CutPrefix(h.Get("Range"), "bytes=0-"); ok {
				fmt.Sscan(last, &kept)
				kept++
			}
		}
	})
	if u.kept < kept && kept <= size {
		u.kept = kept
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
		return &remote.Refusal{Text: fmt.Sprintf("upload is corrupt: the server stored %d bytes with CRC-32C %q, "+
			"but expected %d bytes with %q; remove the object", stored.Size, stored.CRC32C, size, u.crc32c)}
	}
	u.done = true
	return nil
}

// cancel aborts the upload session. Errors are ignored, because an abandoned session costs nothing and expires after
// a week.
func (u *gcsUpload) cancel(ctx context.Context) {
	ctx, cancel := remote.CleaningUp(ctx)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodDelete, u.session, nil)
	if err != nil {
		return
	}
	if resp, err := u.client.Do(req); err == nil {
		resp.Body.Close()
	}
}
