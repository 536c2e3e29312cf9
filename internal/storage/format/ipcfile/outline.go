package ipcfile

import (
	"context"
	"encoding/json"

	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// fileMetadata holds everything that Open reads from an Arrow file. It is cached for files on remote mounts, where
// reading it takes one request per record batch. In the stream format, those requests cannot even run in parallel.
type fileMetadata struct {
	IsStream bool
	Schema   []byte // the footer or message that contains the schema
	Batches  []batchLocation
}

// loadMetadata reads the file's schema and record batch locations. For a file on a remote mount, it uses cached
// metadata if available, and caches the result otherwise.
func (s *File) loadMetadata(ctx context.Context) error {
	willRead := func(numRanges int) {
		if numRanges >= len(s.Data)/source.BucketReadAhead { // a bucket mount would end up fetching the whole file
			s.UseCopy(ctx, source.MountCopyOpener(ctx))
		}
	}
	if !s.file.Mount.Remote {
		return s.parse(s.newPageLoader(ctx), willRead)
	}
	text, err := source.CachedMetadata(ctx, "outline", s.Name, s.file.Mount, s.Version(), func() ([]byte, error) {
		if err := s.parse(s.newPageLoader(ctx), willRead); err != nil {
			return nil, err
		}
		return json.Marshal(fileMetadata{s.trailer == endOfStream, s.rawSchema, s.batches})
	})
	if err != nil {
		return err
	}
	var o fileMetadata
	if err := json.Unmarshal(text, &o); err != nil {
		return err
	}
	s.batches = o.Batches // even after parsing, because FUSE drops a file's pages when another rank opens it
	if s.rawSchema != nil {
		return nil
	}
	if o.IsStream {
		s.trailer = endOfStream
		return s.setSchema(o.Schema, slotMessageSchema)
	}
	s.trailer = magic
	return s.setSchema(o.Schema, slotFooterSchema)
}

// lastHeader returns the first bytes of the last record batch header, both from the cached metadata and from the
// mapped file. A mismatch reveals that the file was replaced, even if its size and timestamps are the same. Both
// results are nil if the file is local or has no record batches.
func (s *File) lastHeader() (cached, mapped []byte) {
	if !s.file.Mount.Remote || len(s.batches) == 0 {
		return nil, nil
	}
	last := s.batches[len(s.batches)-1]
	size := min(len(last.Header), headerPrefetchBytes)
	return last.Header[:size], s.Data[last.Offset:][:size]
}
