package doctor

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// peer is what rank 0 learns about a rank.
type peer struct {
	Host string
	Time time.Time     // its clock when rank 0 asked
	Sees bool          // it sees a file of rank 0 in its working directory
	off  time.Duration // a lower bound of the difference to rank 0's clock
}

// connectRanks connects the ranks as a run does. On rank 0 it returns what it finds.
func (c cluster) connectRanks(ctx context.Context) (found []check, err error) {
	if c.err != nil {
		return nil, c.err
	}
	w := c.world
	if w.Size < 2 {
		return nil, cli.Usagef("--ranks requires at least 2 ranks; " +
			"start this command the same way as your training job, for example: srun shardfeed doctor --ranks")
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	w.Job = "doctor " + w.Job // so that it can't join a run
	s, err := rendezvous.Join(ctx, w)
	if err != nil {
		return nil, err
	}
	defer cli.Closing(&err, s.Close)
	if w.Rank > 0 {
		return nil, c.answer(ctx, s)
	}
	name := "none"
	file, writeErr := os.CreateTemp(c.dir, ".shardfeed-doctor-")
	if writeErr == nil {
		defer os.Remove(file.Name())
		file.Close()
		name = filepath.Base(file.Name())
	}
	peers, err := c.ask(ctx, s, name)
	if err != nil {
		return nil, err
	}
	return compareRanks(peers, s.World().Addr, c.dir, writeErr), nil
}

// ask collects what each rank reports about itself, and whether it sees a file of rank 0.
func (c cluster) ask(ctx context.Context, s *rendezvous.Store, file string) ([]peer, error) {
	asked := time.Now()
	if err := s.Set(ctx, "file", []byte(file)); err != nil {
		return nil, err
	}
	peers := []peer{{Host: c.host, Sees: true}}
	for rank := 1; rank < c.world.Size; rank++ {
		text, err := s.Get(ctx, fmt.Sprint("rank ", rank))
		if err != nil {
			return nil, err
		}
		var other peer
		if err := json.Unmarshal(text, &other); err != nil {
			return nil, err
		}
		other.off = max(0, asked.Sub(other.Time), -time.Since(other.Time))
		peers = append(peers, other)
	}
	return peers, nil
}

// answer is the side of ask on the other ranks.
func (c cluster) answer(ctx context.Context, s *rendezvous.Store) error {
	file, err := s.Get(ctx, "file")
	if err != nil {
		return err
	}
	own := peer{Host: c.host, Time: time.Now()}
	_, err = os.Stat(filepath.Join(c.dir, string(file)))
	own.Sees = err == nil
	text, err := json.Marshal(own)
	if err != nil {
		return err
	}
	return s.Set(ctx, fmt.Sprint("rank ", c.world.Rank), text)
}

// compareRanks reports how the ranks differ. Rank 0 listens on addr. writeErr is why
// it can't write to dir, its working directory.
func compareRanks(peers []peer, addr, dir string, writeErr error) []check {
	var hosts []string
	for _, p := range peers {
		if !slices.Contains(hosts, p.Host) {
			hosts = append(hosts, p.Host)
		}
	}
	connected := check{"ranks", "connected", ok, fmt.Sprintf("all %d, on %s; rank 0 listens on %s", len(peers), strings.Join(hosts, ", "), addr), ""}
	clocks := check{"ranks", "clocks", ok, "no difference of a second or more was found", ""}
	off := slices.IndexFunc(peers, func(p peer) bool { return p.off >= time.Second })
	if off > 0 {
		clocks = check{"ranks", "clocks", note, fmt.Sprintf("the clocks of rank %d (%s) and rank 0 differ by %v", off, peers[off].Host, peers[off].off.Round(time.Second)),
			"object storage rejects requests if the clock is off by several minutes; install chrony on each machine"}
	}
	files := check{"ranks", "files", ok, "all ranks can see files that rank 0 writes to " + dir, ""}
	const share = "resuming requires that all ranks can read the checkpoints; store them on a shared file system"
	blind := slices.IndexFunc(peers, func(p peer) bool { return !p.Sees })
	if writeErr != nil {
		files = check{"ranks", "files", note, fmt.Sprintf("rank 0 cannot write to its working directory: %v", writeErr), share}
	} else if blind > 0 {
		files = check{"ranks", "files", note, fmt.Sprintf("rank %d (%s) cannot see files that rank 0 writes to %s", blind, peers[blind].Host, dir), share}
	}
	return []check{connected, clocks, files}
}
