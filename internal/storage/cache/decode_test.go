package cache

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage/cache/residency"
)

func TestChunkIsNotDecodedWithoutItsReservation(t *testing.T) {
	d := &dataset{createEntry: func() error { return nil }}
	d.root = t.TempDir()
	d.dir = d.root
	d.meta.Chunks = append(d.meta.Chunks, chunkInfo{Dir: "0/shards"})
	err := d.decode(t.Context(), 0, nil, new(atomic.Int64), func() bool { return false }, nil)
	if !errors.Is(err, residency.ErrReservationLost) || cachedir.Exists(d.chunkDir(0)) {
		t.Errorf("got the error %v, want ErrReservationLost and no chunk", err)
	}
}
