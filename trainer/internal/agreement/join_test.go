package agreement

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

func TestFailedGroupStopsWaitingForConnections(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	address := freeport.Addr(t)
	ended := make(chan struct{})
	go func() { // rank 1 joins the store, but never connects to the hub
		defer close(ended)
		if store, err := rendezvous.Join(ctx, rendezvous.World{Rank: 1, Size: 2, LocalRank: 1, LocalSize: 2, Addr: address}); err == nil {
			<-store.Failed()
			store.Close()
		}
	}()
	g, err := Join(ctx, "nccl", 0, rendezvous.World{Size: 2, LocalSize: 2, Addr: address})
	if err != nil {
		t.Fatal(err)
	}
	g.Fail(errors.New("no library"))
	g.Leave()
	g.Close()
	<-ended
	if ctx.Err() != nil {
		t.Error("rank 0 has waited until its context ended")
	}
}
