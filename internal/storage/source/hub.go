package source

import (
	"context"

	"github.com/shardfeed/shardfeed/internal/storage/source/hub"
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
