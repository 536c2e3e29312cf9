package rendezvous

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/tcpstore/tcpstoretest"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/usersecret"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/wire"
)

// worldsWithoutToken returns the two ranks of a run for each way of finding rank 0 that involves no private file.
func worldsWithoutToken(t *testing.T) map[string][]World {
	worlds := map[string][]World{}
	for name, w := range map[string]World{
		"address":  {Addr: freeport.Addr(t)},
		"srun":     {Addr: freeport.Addr(t), Job: "srun-7.0"},
		"torchrun": {Agent: tcpstoretest.Serve(t), Job: "none/0"},
	} {
		for rank := range 2 {
			w.Rank, w.Size, w.LocalRank, w.LocalSize = rank, 2, rank, 2
			worlds[name] = append(worlds[name], w)
		}
	}
	return worlds
}

func TestRanksOfOneUserJoinWithoutToken(t *testing.T) {
	for name, world := range worldsWithoutToken(t) {
		t.Run(name, func(t *testing.T) {
			testenv.NewHome(t)
			closeAll(t, requireAllJoined(t, joinAll(testContext(t), world...)))
		})
	}
}

// startRank0 starts w in the background, and returns once it has read its secret. The channel receives the result of
// Join.
func startRank0(t *testing.T, w World) <-chan []joinResult {
	result := make(chan []joinResult, 1)
	go func() { result <- joinAll(testContext(t), w) }()
	// Rank 0 is ready once it rejects a wrong token.
	probe := w
	probe.Rank, probe.Token = 1, "wrong"
	if _, err := Join(testContext(t), probe); err == nil || !strings.Contains(err.Error(), wire.ReasonWrongToken) {
		t.Fatalf("Join with a wrong token returned %v, want a rejection", err)
	}
	return result
}

// A process with another home directory is rejected. Rank 0 keeps waiting, and accepts the real rank afterwards.
func TestRankWithAnotherHomeIsRejected(t *testing.T) {
	for name, world := range worldsWithoutToken(t) {
		t.Run(name, func(t *testing.T) {
			testenv.NewHome(t)
			rank0 := startRank0(t, world[0])
			t.Run("stranger", func(t *testing.T) {
				home := testenv.NewHome(t)
				untilTimeout(t, func(ctx context.Context) error {
					_, err := Join(ctx, world[1])
					return checkMessage(err, "rejected rank 1", "set the same SHARDFEED_TOKEN", "read its secret from "+home)
				})
			})
			rank1 := joinAll(testContext(t), world[1])
			closeAll(t, requireAllJoined(t, append(<-rank0, rank1...)))
		})
	}
}

// The rejection ends Join before its deadline. With the variable that it names, ranks need no common home directory.
func TestTokenVariableReplacesSharedHome(t *testing.T) {
	world := worldsWithoutToken(t)["address"]
	testenv.NewHome(t)
	t.Setenv("SHARDFEED_TOKEN", "a secret of this run")
	rank0 := startRank0(t, world[0])
	testenv.NewHome(t)
	ctx := testContext(t)
	_, err := Join(ctx, world[1])
	if err := errors.Join(checkMessage(err, "SHARDFEED_TOKEN"), ctx.Err()); err != nil {
		t.Error(err)
	}
	t.Setenv("SHARDFEED_TOKEN", "a secret of this run")
	rank1 := joinAll(testContext(t), world[1])
	closeAll(t, requireAllJoined(t, append(<-rank0, rank1...)))
}

// A rank whose secret file was out of date joins once the file has changed.
func TestRejectedRankRereadsSecret(t *testing.T) {
	world := worldsWithoutToken(t)["address"]
	testenv.NewHome(t)
	rank0 := startRank0(t, world[0])
	rank1 := newStore(world[1])
	rank1.token = token{value: "an earlier secret", location: "a file"}
	reply, err := rank1.dial(testContext(t), "in time")
	if err != nil || reply.Kind != "accepted" {
		t.Fatalf("dial = %+v, %v; want rank 0 to accept the secret that is in the file now", reply, err)
	}
	defer rank1.link.Close()
	mustReadMessage(t, rank1.link) // the start of the run
	rank1.link.Send(wire.Message{Kind: "leave"})
	closeAll(t, requireAllJoined(t, <-rank0))
}

// Join refuses a damaged secret, and works again once the file has been deleted, as the error advises.
func TestJoinRefusesDamagedSecret(t *testing.T) {
	world := worldsWithoutToken(t)["address"]
	testenv.NewHome(t)
	_, file, err := usersecret.Load()
	if err := errors.Join(err, os.WriteFile(file, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	_, err = Join(testContext(t), world[0])
	if err := errors.Join(checkMessage(err, file, "delete the file", "SHARDFEED_TOKEN"), os.Remove(file)); err != nil {
		t.Fatal(err)
	}
	closeAll(t, requireAllJoined(t, joinAll(testContext(t), world...)))
}

func TestRunsWithTheirOwnSecretLeaveHomeUnchanged(t *testing.T) {
	home := testenv.NewHome(t)
	file := filepath.Join(t.TempDir(), "run")
	for _, world := range [][]World{
		{{Size: 1}},
		tcpWorlds(t, 2),
		{{Size: 2, File: file}, {Rank: 1, Size: 2, File: file}},
		{{Size: 2, LocalSize: 2, Job: "a"}, {Rank: 1, Size: 2, LocalRank: 1, LocalSize: 2, Job: "a"}},
	} {
		closeAll(t, requireAllJoined(t, joinAll(testContext(t), world...)))
	}
	if entries, err := os.ReadDir(home); err != nil || len(entries) > 0 {
		t.Errorf("the home directory contains %v (error %v), want nothing", entries, err)
	}
}
