package ipcfile

import (
	"context"
	"encoding/json"

	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// outline is all that opening an Arrow file reads of it. On a mount that takes a request for each record batch, and
// in a stream one after the other. So the cache remembers it.
type outline struct {
	IsStream bool
	Schema   []byte // see File.stored
	Batches  []batchLocation
}

// parseOrRecall is parse, unless the cache has the file's outline.
func (s *File) parseOrRecall(ctx context.Context) error {
	willRead := func(places int) {
		if places >= len(s.Data)/source.BucketAhead { // a bucket mount would fetch all of the file for that
			s.UseCopy(ctx, source.CopiesOf(ctx))
		}
	}
	if !s.file.Mount.Remote {
		return s.parse(s.loader(ctx), willRead)
	}
	text, err := source.Remember(ctx, "outline", s.Name, s.Version(), func() ([]byte, error) {
		if err := s.parse(s.loader(ctx), willRead); err != nil {
			return nil, err
		}
		return json.Marshal(outline{s.end == endOfStream, s.stored, s.batches})
	})
	if err != nil {
		return err
	}
	var o outline
	if err := json.Unmarshal(text, &o); err != nil {
		return err
	}
	s.batches = o.Batches // also after parse, since FUSE drops a file's pages when another rank opens it
	if s.stored != nil {
		return nil
	}
	if o.IsStream {
		s.end = endOfStream
		return s.setSchema(o.Schema, schemaOfMessage)
	}
	s.end = magic
	return s.setSchema(o.Schema, schemaOfFooter)
}
