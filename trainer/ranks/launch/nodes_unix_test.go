//go:build unix

package launch

import (
	"context"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// joinCluster returns an error if another node announces an invalid number of ranks.
func TestJoinClusterRejectsInvalidRankCount(t *testing.T) {
	for _, text := range []string{`{"Nproc":-1}`, `{"Nproc":0}`, `{"Nproc":9223372036854775807}`} {
		ctx, cancel := context.WithTimeout(t.Context(), timeouts.Hang)
		addr, ended := freeport.Addr(t), make(chan error, 1)
		go func() {
			s, err := rendezvous.Join(ctx, rendezvous.World{Rank: 1, Size: 2, Addr: addr, Token: "secret"})
			if err == nil {
				s.Set(ctx, "node/1", []byte(text))
				err = s.Close()
			}
			ended <- err
		}()
		n, err := joinCluster(ctx, 0, 2, addr, "secret", 1, timeouts.Hang)
		if err == nil {
			t.Errorf("%s: joinCluster returns %d ranks", text, n.worldSize)
			n.close()
		} else if !strings.Contains(err.Error(), "node 1 has ") {
			t.Errorf("%s: joinCluster returns %v", text, err)
		}
		if err := <-ended; err != nil {
			t.Error(err)
		}
		cancel()
	}
}

func TestRunFailsIfInitWasNotCalled(t *testing.T) {
	initialized = false
	defer Init()
	if err := Run(t.Context(), Config{Nproc: 1, Args: []string{"true"}}); err == nil || !strings.Contains(err.Error(), "launch.Init was not called; call it at the start of main") {
		t.Errorf("Run without Init returns %v", err)
	}
}
