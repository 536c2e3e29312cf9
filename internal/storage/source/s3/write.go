//go:build !nocloud

package s3

import (
	"context"
	"crypto/md5"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// MaxS3Parts is the largest number of parts that S3 accepts in a multipart upload.
const MaxS3Parts = 10_000

// s3Write holds the state of one call to Put.
type s3Write struct {
	*s3Store
	bucket, key string
	previous    *remote.File // the version to replace, or nil to create a new object
	retrier     *remote.Retrier

	ifMatch, ifNoneMatch *string
}

func (s *s3Store) Put(ctx context.Context, bucket, key string, content *io.SectionReader, previous *remote.File, retrier *remote.Retrier) error {
	w := &s3Write{s3Store: s, bucket: bucket, key: key, previous: previous, retrier: retrier}
	parts := remote.SplitParts(content, MaxS3Parts)
	for round := 1; ; round++ {
		if err := w.checkPrecondition(ctx); err != nil {
			return err
		}
		var err error
		if len(parts) == 1 {
			err = w.putWhole(ctx, content)
		} else {
			err = w.putParts(ctx, parts)
		}
		// After a conflict with another write, S3 requires a new upload.
		if r, ok := errors.AsType[*remote.StatusError](err); !ok || r.Code != codeConflict || round == remote.FewTries {
			return err
		}
	}
}

func (w *s3Write) url() string { return "s3://" + w.bucket + "/" + w.key }

// checkPrecondition verifies with a HEAD request that the object is absent or, when replacing it, unchanged. This is
// needed because some servers ignore conditional headers. It also sets w.ifMatch or w.ifNoneMatch for the write.
func (w *s3Write) checkPrecondition(ctx context.Context) error {
	var header http.Header
	err := w.retrier.Try(ctx, w.url(), remote.FewTries, func(ctx context.Context) error {
		resp, err := w.Request(ctx, http.MethodHead, remote.File{Name: w.url()}, 0, 0)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		header = resp.Header
		return resp.Body.Close()
	})
	// Without list permission, HEAD is denied for a missing object. For any other problem, the write itself returns a
	// more informative error.
	denied := remote.IsRejected(err)
	switch {
	case err != nil && !denied:
		return err
	case w.previous == nil && header != nil:
		return remote.ErrPreconditionFailed
	case w.previous == nil:
		w.ifNoneMatch = aws.String("*")
	case !denied && (header == nil || remote.TagOf(header) != w.previous.Tag):
		return remote.ErrPreconditionFailed
	case denied || header.Get("ETag") != "":
		w.ifMatch = aws.String(`"` + w.previous.Tag + `"`)
	}
	return nil
}

type s3Request = func(ctx context.Context, c *s3.Client, region func(*s3.Options)) error

// send runs the request do, retrying on transient errors.
func (w *s3Write) send(ctx context.Context, do s3Request) error {
	return w.retrier.Try(ctx, w.url(), remote.FewTries, func(ctx context.Context) error {
		return w.call(ctx, "write", w.bucket, func(c *s3.Client, region func(*s3.Options)) error {
			return do(ctx, c, region)
		})
	})
}

// commit runs do, the conditional request that creates or replaces the object. If the server doesn't support
// conditional writes, commit checks the precondition again and resends the request unconditionally.
func (w *s3Write) commit(ctx context.Context, do s3Request) error {
	err := w.send(ctx, do)
	r, refused := errors.AsType[*remote.StatusError](err)
	switch {
	case !refused:
		return err
	case r.Status == http.StatusPreconditionFailed, r.Code == "PreconditionFailed", r.Code == "NoSuchKey" && w.previous != nil:
		return remote.ErrPreconditionFailed
	case r.Status == http.StatusNotImplemented, r.Code == "NotImplemented":
		if err := w.checkPrecondition(ctx); err != nil {
			return err
		}
		w.ifMatch, w.ifNoneMatch = nil, nil
		return w.send(ctx, do)
	}
	return err
}

// uploadChecksum is the checksum with which the server verifies an upload. One of its fields is set.
type uploadChecksum struct{ md5, crc32 *string }

// checksum returns the checksum for content. S3-compatible servers support Content-MD5, but directory buckets reject it.
func (w *s3Write) checksum(content *io.SectionReader) (uploadChecksum, error) {
	if remote.IsS3DirectoryBucket(w.bucket) {
		sum, err := remote.HashOf(crc32.NewIEEE(), content)
		return uploadChecksum{crc32: &sum}, err
	}
	sum, err := remote.HashOf(md5.New(), content)
	return uploadChecksum{md5: &sum}, err
}

func (w *s3Write) putWhole(ctx context.Context, content *io.SectionReader) error {
	sum, err := w.checksum(content)
	if err != nil {
		return err
	}
	return w.commit(ctx, func(ctx context.Context, c *s3.Client, region func(*s3.Options)) error {
		_, err := c.PutObject(ctx, &s3.PutObjectInput{
			Bucket: &w.bucket, Key: &w.key, IfMatch: w.ifMatch, IfNoneMatch: w.ifNoneMatch,
			Body: remote.NewUploadBody(ctx, content), ContentLength: aws.Int64(content.Size()), ContentMD5: sum.md5, ChecksumCRC32: sum.crc32,
		}, region)
		return err
	})
}

func (w *s3Write) putParts(ctx context.Context, parts []*io.SectionReader) (err error) {
	start := &s3.CreateMultipartUploadInput{Bucket: &w.bucket, Key: &w.key}
	if remote.IsS3DirectoryBucket(w.bucket) {
		start.ChecksumAlgorithm = types.ChecksumAlgorithmCrc32
	}
	var id *string
	err = w.send(ctx, func(ctx context.Context, c *s3.Client, region func(*s3.Options)) error {
		out, err := c.CreateMultipartUpload(ctx, start, region)
		if err == nil {
			id = out.UploadId
		}
		return err
	})
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			w.abort(ctx, id)
		}
	}()
	sent := make([]types.CompletedPart, len(parts))
	err = parallel.For(ctx, len(parts), remote.MaxParallelParts, func(ctx context.Context, i int) (err error) {
		sent[i], err = w.putPart(ctx, id, int32(i+1), parts[i])
		return err
	})
	if err != nil {
		return err
	}
	return w.commit(ctx, func(ctx context.Context, c *s3.Client, region func(*s3.Options)) error {
		// some servers copy all parts at this point
		remote.ExtendDeadline(ctx, min(time.Duration(len(parts))*time.Second, remote.MaxRequestedWait))
		out, err := c.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
			Bucket: &w.bucket, Key: &w.key, IfMatch: w.ifMatch, IfNoneMatch: w.ifNoneMatch,
			UploadId: id, MultipartUpload: &types.CompletedMultipartUpload{Parts: sent},
		}, region)
		if err == nil && out.ETag == nil && out.Key == nil { // the status is sent before the result is known
			return remote.ErrInterrupted
		}
		return err
	})
}

func (w *s3Write) putPart(ctx context.Context, id *string, number int32, part *io.SectionReader) (types.CompletedPart, error) {
	sum, err := w.checksum(part)
	sent := types.CompletedPart{PartNumber: &number, ChecksumCRC32: sum.crc32}
	if err != nil {
		return sent, err
	}
	err = w.send(ctx, func(ctx context.Context, c *s3.Client, region func(*s3.Options)) error {
		out, err := c.UploadPart(ctx, &s3.UploadPartInput{
			Bucket: &w.bucket, Key: &w.key, UploadId: id, PartNumber: &number,
			Body: remote.NewUploadBody(ctx, part), ContentLength: aws.Int64(part.Size()), ContentMD5: sum.md5, ChecksumCRC32: sum.crc32,
		}, region)
		if err == nil {
			sent.ETag = out.ETag
		}
		return err
	})
	return sent, err
}

// abort cancels a multipart upload. Otherwise its parts would incur storage costs without appearing in object
// listings.
func (w *s3Write) abort(ctx context.Context, id *string) {
	ctx, cancel := remote.CleanupContext(ctx)
	defer cancel()
	err := w.send(ctx, func(ctx context.Context, c *s3.Client, region func(*s3.Options)) error {
		_, err := c.AbortMultipartUpload(ctx, &s3.AbortMultipartUploadInput{Bucket: &w.bucket, Key: &w.key, UploadId: id}, region)
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		remote.Warnf(ctx, "%s: failed to abort a multipart upload: %v; "+
			"the uploaded parts still use storage; to remove them, abort the upload manually or add a lifecycle rule", w.url(), err)
	}
}

func (s *s3Store) Remove(ctx context.Context, bucket, key string) error {
	return s.call(ctx, "delete", bucket, func(c *s3.Client, region func(*s3.Options)) error {
		_, err := c.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &bucket, Key: &key}, region)
		return err
	})
}
