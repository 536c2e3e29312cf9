package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/disk"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// place is what a scheduler and a launcher say about this process.
type place struct {
	world    rendezvous.World
	err      error  // why there is no world
	variable string // that has the rank
	host     string
	dir      string // the working directory
	shared   bool   // dir is on a network file system
	mpirun   string // its version, or "" if it is not installed
}

func thisPlace() place {
	p := place{variable: rendezvous.RankVariable(), mpirun: mpirunVersion()}
	p.world, p.err = rendezvous.FromEnv()
	p.host, _ = os.Hostname()
	p.dir, _ = os.Getwd()
	p.shared = disk.Shared(p.dir)
	return p
}

// mpirunVersion returns a text such as "mpirun (Open MPI) 4.1.4".
func mpirunVersion() string {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, "mpirun", "--version").Output()
	if err != nil {
		return ""
	}
	first, rest, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	if _, version, found := strings.Cut(rest, "Version:"); found && strings.HasPrefix(first, "HYDRA") {
		version, _, _ = strings.Cut(version, "\n")
		return "mpirun (MPICH) " + strings.TrimSpace(version)
	}
	return first
}

// cluster adds what the scheduler and the launcher say.
func (m machine) cluster(add adder) {
	value := func(name string) string {
		text, _ := m.variable(name)
		return text
	}
	if job := value("SLURM_JOB_ID"); job != "" {
		add("cluster", "scheduler", ok, fmt.Sprintf("Slurm, job %s on %s", job, cmp.Or(value("SLURM_JOB_NODELIST"), "unknown machines")), "")
	} else if value("KUBERNETES_SERVICE_HOST") != "" {
		add("cluster", "scheduler", ok, "Kubernetes, pod "+m.host, "")
	}
	switch w := m.world; {
	case m.err != nil:
		add("cluster", "launcher", missing, m.err.Error(), "")
	case w.Size < 2:
		add("cluster", "launcher", ok, "none: train would start ranks on this machine", "")
	default:
		add("cluster", "launcher", ok, fmt.Sprintf("this is rank %d of %d (%s); %d of them are on %s", w.Rank, w.Size, m.place.variable, w.LocalSize, m.host), "")
	}
	if m.mpirun == "" {
		add("cluster", "mpirun", missing, "it is not installed", "only needed if it is to start the ranks: apt install openmpi-bin (Debian, Ubuntu)")
	} else {
		add("cluster", "mpirun", ok, m.mpirun, "")
	}
	if m.shared {
		add("cluster", "directory", ok, m.dir+" is on a network file system", "")
	} else if m.dir != "" {
		add("cluster", "directory", ok, m.dir+" is on no known network file system", "")
	}
	var names []string
	for _, v := range m.environ {
		name, value, _ := strings.Cut(v, "=")
		known := slices.Contains([]string{"RANK", "WORLD_SIZE", "LOCAL_RANK", "LOCAL_WORLD_SIZE", "MASTER_ADDR", "MASTER_PORT", "JOB_COMPLETION_INDEX"}, name)
		for _, prefix := range []string{"SLURM_PROCID", "SLURM_NTASKS", "SLURM_STEP_ID", "SLURM_STEP_NUM_TASKS", "OMPI_COMM_WORLD_", "MV2_COMM_WORLD_", "PMI_", "PMIX_RANK", "TORCHELASTIC_", "PET_"} {
			known = known || strings.HasPrefix(name, prefix)
		}
		if known {
			names = append(names, name+"="+value)
		}
	}
	if names != nil {
		slices.Sort(names)
		add("cluster", "variables", note, strings.Join(names, " "), "")
	}
}

// peer is what rank 0 learns about a rank.
type peer struct {
	Host string
	Time time.Time     // its clock when rank 0 asked
	Sees bool          // it sees a file of rank 0 in its working directory
	off  time.Duration // how far its clock is from that of rank 0, at least
}

// meet connects the ranks as a run does. On rank 0 it returns what it finds.
func (p place) meet(ctx context.Context) (found []check, err error) {
	if p.err != nil {
		return nil, p.err
	}
	w := p.world
	if w.Size < 2 {
		return nil, cli.Usagef("--ranks: this process is alone: start it as you start the training, such as srun shardfeed doctor --ranks")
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
		return nil, p.answer(ctx, s)
	}
	name, cannot := "none", error(nil)
	if file, err := os.CreateTemp(p.dir, ".shardfeed-doctor-"); err != nil {
		cannot = err
	} else {
		defer os.Remove(file.Name())
		file.Close()
		name = filepath.Base(file.Name())
	}
	peers, err := p.ask(ctx, s, name)
	if err != nil {
		return nil, err
	}
	return compareRanks(peers, s.World().Addr, p.dir, cannot), nil
}

// ask returns what the ranks say about themselves and a file of rank 0.
func (p place) ask(ctx context.Context, s *rendezvous.Store, file string) ([]peer, error) {
	asked := time.Now()
	if err := s.Set(ctx, "file", []byte(file)); err != nil {
		return nil, err
	}
	peers := []peer{{Host: p.host, Sees: true}}
	for rank := 1; rank < p.world.Size; rank++ {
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

// answer answers ask.
func (p place) answer(ctx context.Context, s *rendezvous.Store) error {
	file, err := s.Get(ctx, "file")
	if err != nil {
		return err
	}
	own := peer{Host: p.host, Time: time.Now()}
	_, err = os.Stat(filepath.Join(p.dir, string(file)))
	own.Sees = err == nil
	text, err := json.Marshal(own)
	if err != nil {
		return err
	}
	return s.Set(ctx, fmt.Sprint("rank ", p.world.Rank), text)
}

// compareRanks reports how the ranks differ. Rank 0 listens on addr. cannot is why
// it can't write to dir, its working directory.
func compareRanks(peers []peer, addr, dir string, cannot error) []check {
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
		clocks = check{"ranks", "clocks", note, fmt.Sprintf("rank %d (%s) and rank 0 differ by %v", off, peers[off].Host, peers[off].off.Round(time.Second)),
			"object stores reject requests if a clock is wrong by minutes: install chrony on each machine"}
	}
	files := check{"ranks", "files", ok, "all ranks see what rank 0 writes to " + dir, ""}
	const share = "to resume, all ranks must see the checkpoints: put them on a file system that all machines share"
	blind := slices.IndexFunc(peers, func(p peer) bool { return !p.Sees })
	if cannot != nil {
		files = check{"ranks", "files", note, fmt.Sprintf("rank 0 can't write to its working directory: %v", cannot), share}
	} else if blind > 0 {
		files = check{"ranks", "files", note, fmt.Sprintf("rank %d (%s) doesn't see what rank 0 writes to %s", blind, peers[blind].Host, dir), share}
	}
	return []check{connected, clocks, files}
}
