//go:build !nocloud

package azure

import (
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

const maxAzureBlocks = 50_000

// azureRenames matches the names that Azure would change, so that the blob lands elsewhere.
var azureRenames = lazy.Regexp(`\\|(^|/)\.\.?(/|$)`)

// azureWrite is one call of put.
type azureWrite struct {
	*azureStore
	container, key string
	over           *remote.File
}

func (s *azureStore) Put(ctx context.Context, container, key string, content *io.SectionReader, over *remote.File) error {
	if azureRenames().MatchString(key) {
		return errors.New(`invalid blob name: must not contain a backslash, or a "." or ".." path element`)
	}
	w := azureWrite{s, container, key, over}
	parts := remote.PartsOf(content, maxAzureBlocks)
	if len(parts) == 1 {
		return w.commit(ctx, nil, http.Header{"X-Ms-Blob-Type": {"BlockBlob"}}, content)
	}
	if err := w.look(ctx); err != nil { // so that no blocks are added to another's blob
		return err
	}
	err := w.putBlocks(ctx, content, parts)
	if r, refused := errors.AsType[*remote.Refusal](err); refused && r.Status == http.StatusBadRequest {
		// Whoever stores the blob first discards the blocks of all other writers.
		if errors.Is(w.look(ctx), remote.ErrTaken) {
			return remote.ErrTaken
		}
	}
	return err
}

func (w azureWrite) url() string { return "az://" + w.container + "/" + w.key }

// look returns remote.ErrTaken if the condition of the write doesn't hold now.
func (w azureWrite) look(ctx context.Context) error {
	return remote.Try(ctx, w.url(), remote.FewTries, func(ctx context.Context) error {
		resp, err := w.Request(ctx, http.MethodHead, remote.File{Name: w.url()}, 0, 0)
		switch {
		case remote.IsMissing(err) && w.over != nil:
			return remote.ErrTaken
		case remote.Rejected(err): // it is missing, or the write will say what is wrong
			return nil
		case err != nil:
			return err
		}
		resp.Body.Close()
		if w.over == nil || remote.TagOf(resp.Header) != w.over.Tag {
			return remote.ErrTaken
		}
		return nil
	})
}

// putBlocks uploads the parts, and joins them. No request can delete the blocks of a failed upload
// alone; Azure does after a week.
func (w azureWrite) putBlocks(ctx context.Context, content *io.SectionReader, parts []*io.SectionReader) error {
	// All writers of a blob share its blocks. Their ids must differ, and have the same length.
	attempt := rand.Text()
	ids := make([]string, len(parts))
	for i := range ids {
		ids[i] = base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "%.26s%010d", attempt, i))
	}
	var sum string // for readers: Azure computes none for a blob of blocks
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() (err error) {
		sum, err = remote.HashOf(md5.New(), content)
		return err
	})
	group.Go(func() error {
		return parallel.For(groupCtx, len(parts), remote.PartsAtOnce, func(ctx context.Context, i int) error {
			return w.upload(ctx, url.Values{"comp": {"block"}, "blockid": {ids[i]}}, http.Header{}, parts[i])
		})
	})
	if err := group.Wait(); err != nil {
		return err
	}
	list := `<?xml version="1.0" encoding="utf-8"?><BlockList><Latest>` + strings.Join(ids, "</Latest><Latest>") + "</Latest></BlockList>"
	body := io.NewSectionReader(strings.NewReader(list), 0, int64(len(list)))
	header := http.Header{"Content-Type": {"application/xml"}, "X-Ms-Blob-Content-Md5": {sum}}
	return w.commit(ctx, url.Values{"comp": {"blocklist"}}, header, body)
}

// commit sends the request that makes the blob appear, with the condition.
func (w azureWrite) commit(ctx context.Context, query url.Values, header http.Header, body *io.SectionReader) error {
	if w.over == nil {
		header.Set("If-None-Match", "*")
	} else {
		header.Set("If-Match", `"`+w.over.Tag+`"`)
	}
	err := w.upload(ctx, query, header, body)
	if r, refused := errors.AsType[*remote.Refusal](err); refused {
		if r.Code == "BlobAlreadyExists" || r.Code == "ConditionNotMet" || r.Code == "BlobNotFound" && w.over != nil {
			return remote.ErrTaken
		}
	}
	return err
}

// upload sends a PUT request with a checksum, and retries it.
func (w azureWrite) upload(ctx context.Context, query url.Values, header http.Header, body *io.SectionReader) error {
	sum, err := remote.HashOf(md5.New(), body)
	if err != nil {
		return err
	}
	header.Set("Content-MD5", sum)
	return remote.Try(ctx, w.url(), remote.FewTries, func(ctx context.Context) error {
		resp, err := w.call(ctx, azureCall{method: http.MethodPut, container: w.container, key: w.key, query: query, header: header, body: body})
		if err != nil {
			return err
		}
		return resp.Body.Close()
	})
}
