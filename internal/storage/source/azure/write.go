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
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

const maxAzureBlocks = 50_000

// unsafeBlobName matches names that Azure would normalize, which would store the blob under a different name.
var unsafeBlobName = lazy.Regexp(`\\|(^|/)\.\.?(/|$)`)

// azureWrite holds the state of one call to Put.
type azureWrite struct {
	*azureStore
	container, key string
	previous       *remote.File // the version to replace, or nil to create a new blob
	retrier        *remote.Retrier
}

func (s *azureStore) Put(ctx context.Context, container, key string, content *io.SectionReader, previous *remote.File, retrier *remote.Retrier) error {
	if unsafeBlobName().MatchString(key) {
		return errors.New(`invalid blob name: must not contain a backslash, or a "." or ".." path element`)
	}
	w := azureWrite{s, container, key, previous, retrier}
	parts := remote.SplitParts(content, maxAzureBlocks)
	if len(parts) == 1 {
		return w.commit(ctx, nil, http.Header{"X-Ms-Blob-Type": {"BlockBlob"}}, content)
	}
	if err := w.checkPrecondition(ctx); err != nil { // avoid adding blocks to another writer's blob
		return err
	}
	err := w.putBlocks(ctx, content, parts)
	if r, refused := errors.AsType[*remote.StatusError](err); refused && r.Status == http.StatusBadRequest {
		// The first writer to commit the blob discards the blocks of all other writers.
		if errors.Is(w.checkPrecondition(ctx), remote.ErrPreconditionFailed) {
			return remote.ErrPreconditionFailed
		}
	}
	return err
}

func (w azureWrite) url() string { return "az://" + w.container + "/" + w.key }

// checkPrecondition returns remote.ErrPreconditionFailed if a blob to be created already exists, or if a blob to be
// replaced has changed or been removed.
func (w azureWrite) checkPrecondition(ctx context.Context) error {
	return w.retrier.Try(ctx, w.url(), remote.FewTries, func(ctx context.Context) error {
		resp, err := w.Request(ctx, http.MethodHead, remote.File{Name: w.url()}, 0, 0)
		switch {
		case remote.IsMissing(err) && w.previous != nil:
			return remote.ErrPreconditionFailed
		case remote.IsRejected(err): // either the blob is missing, or the write will report the problem
			return nil
		case err != nil:
			return err
		}
		resp.Body.Close()
		if w.previous == nil || remote.TagOf(resp.Header) != w.previous.Tag {
			return remote.ErrPreconditionFailed
		}
		return nil
	})
}

// putBlocks uploads the parts as blocks, and commits them as one blob. The blocks of a failed upload cannot be
// deleted separately; Azure discards them after a week.
func (w azureWrite) putBlocks(ctx context.Context, content *io.SectionReader, parts []*io.SectionReader) error {
	// All writers of a blob share one namespace of block IDs. The IDs must be unique and of equal length.
	attempt := rand.Text()
	ids := make([]string, len(parts))
	for i := range ids {
		ids[i] = base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "%.26s%010d", attempt, i))
	}
	var sum string // lets readers verify the blob; Azure computes no MD5 for a block list
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() (err error) {
		sum, err = remote.HashOf(md5.New(), content)
		return err
	})
	group.Go(func() error {
		return parallel.For(groupCtx, len(parts), remote.MaxParallelParts, func(ctx context.Context, i int) error {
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

// commit sends the conditional request that creates or replaces the blob. It returns remote.ErrPreconditionFailed if
// another writer got there first.
func (w azureWrite) commit(ctx context.Context, query url.Values, header http.Header, body *io.SectionReader) error {
	if w.previous == nil {
		header.Set("If-None-Match", "*")
	} else {
		header.Set("If-Match", `"`+w.previous.Tag+`"`)
	}
	err := w.upload(ctx, query, header, body)
	if r, refused := errors.AsType[*remote.StatusError](err); refused {
		wasWritten := r.Code == "BlobAlreadyExists" || r.Code == "ConditionNotMet"
		wasRemoved := r.Code == "BlobNotFound" && w.previous != nil
		if wasWritten || wasRemoved {
			return remote.ErrPreconditionFailed
		}
	}
	return err
}

// upload sends a PUT request with an MD5 checksum, retrying on transient errors.
func (w azureWrite) upload(ctx context.Context, query url.Values, header http.Header, body *io.SectionReader) error {
	sum, err := remote.HashOf(md5.New(), body)
	if err != nil {
		return err
	}
	header.Set("Content-MD5", sum)
	return w.retrier.Try(ctx, w.url(), remote.FewTries, func(ctx context.Context) error {
		resp, err := w.call(ctx, azureCall{method: http.MethodPut, container: w.container, key: w.key, query: query, header: header, body: body})
		if err != nil {
			return err
		}
		return resp.Body.Close()
	})
}
