package source

import (
	"context"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/source/hub"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// hubBackend is the backend for the Hugging Face Hub.
type hubBackend struct {
	hub.Hub
	latency latencyTracker
}

func fromHub(f hub.File) File {
	return File{Name: f.Name, Size: f.Size, Tag: f.Tag, Root: f.Root, Hidden: f.Hidden, commit: f.Commit}
}

func (h *hubBackend) find(ctx context.Context, l *listing, name string) (files []File, err error) {
	found, err := h.Find(ctx, &l.hub, name)
	for _, f := range found {
		files = append(files, fromHub(f))
	}
	return files, err
}

func (h *hubBackend) sibling(ctx context.Context, f File, name string) (File, error) {
	found, err := h.Sibling(ctx, &f.listing.hub, f.toRemote(), name)
	return fromHub(found), err
}

func (h *hubBackend) open(ctx context.Context, f File) (Reader, error) {
	return openRemote(ctx, h, f, &h.latency), nil
}

var partialSplit = lazy.Regexp(`^hf://.*@.*parquet/(.*/)?partial(-[^/]+)?/`)

// warnPartialSplits warns about each dataset split that the Hugging Face Hub has only partially converted to Parquet.
// files must be sorted by name.
func warnPartialSplits(ctx context.Context, files []File) {
	last := ""
	for _, f := range files {
		if dir := partialSplit().FindString(f.Name); dir != "" && dir != last {
			last = dir
			remote.Warnf(ctx, "%s is partial: the Hub converts only the first 5 GB of a large split to Parquet; "+
				"to read all rows, open the dataset's original files instead", dir)
		}
	}
}
