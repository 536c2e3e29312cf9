package loop

import (
	"bytes"
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
)

// streams is what Train needs of a pipeline.Pipeline that reads a pipeline.Stream.
type streams interface {
	HasStreams() bool
	Endless() bool
	Seek(epoch, skip int)
	Cursor(after batch.Step) sampler.Cursor
}

// cursor returns the position of the run, with the bookmarks of all ranks. They all call it.
func (t *training) cursor(ctx context.Context) (sampler.Cursor, error) {
	at := t.at
	data, ok := t.Data.(streams)
	if !ok || !data.HasStreams() {
		return at, nil
	}
	own := data.Cursor(batch.Step{Epoch: at.Epoch, Index: at.Step - 1})
	all, err := t.group.AllGather(ctx, []byte(own.Bookmarks))
	return at.WithBookmarks(string(bytes.Join(all, []byte(" ")))), err
}
