package launch

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	launcher "github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

// Options holds the flags shared by the commands that start ranks.
type Options struct {
	Nproc int           // number of ranks on this machine
	Nodes uint16        // number of machines
	Node  uint16        // index of this machine
	Grace time.Duration // how long ranks may take to exit after a failure

	masterAddr        string
	masterPort        uint16
	maxRestarts       uint16
	logDir            string
	prefix            bool
	graceFlag         *pflag.Flag
	rendezvous        string
	rendezvousTimeout time.Duration
}

// Define adds the launch flags to f.
func (o *Options) Define(f *pflag.FlagSet) {
	o.Nproc = 2
	f.Var((*rankCount)(&o.Nproc), "nproc", "number of ranks to start on this machine; auto means one per CPU")
	f.StringVar(&o.masterAddr, "master-addr", "", "address of this machine that ranks use to connect to rank 0 (default 127.0.0.1)")
	f.Uint16Var(&o.masterPort, "master-port", 0, "port that ranks use to connect to rank 0 (0 means any free port)")
	f.Uint16Var(&o.maxRestarts, "max-restarts", 0, "maximum number of times to restart all ranks after a failure")
	cli.OutputVar(f, &o.logDir, "log-dir", "directory for per-rank logs, such as attempt-0/rank-3/stdout.log (default none)")
	f.BoolVar(&o.prefix, "prefix", false, "start each line of output with [RANK]")
	f.Uint16Var(&o.Nodes, "nnodes", 1, "number of machines; run the same command on each one, "+
		"changing only --node-rank and optionally --nproc")
	f.Uint16Var(&o.Node, "node-rank", 0, "index of this machine, starting at 0")
	f.StringVar(&o.rendezvous, "rdzv", "", "rendezvous address (HOST:PORT of machine 0); "+
		"unless the machines share a home directory, set SHARDFEED_TOKEN to the same secret on all of them")
	f.DurationVar(&o.rendezvousTimeout, "rdzv-timeout", 5*time.Minute, "how long to wait for all machines to connect")
	f.DurationVar(&o.Grace, "grace", 3*time.Second, "time between SIGTERM and SIGKILL when ranks are stopped; "+
		"if the launcher itself receives a signal, the default is 30s")
	o.graceFlag = f.Lookup("grace")
}

// Validate checks the options for running on multiple machines.
func (o *Options) Validate() error {
	switch {
	case o.Nodes < 1:
		return fmt.Errorf("invalid --nnodes %d: must be at least 1", o.Nodes)
	case o.Node >= o.Nodes:
		return fmt.Errorf("invalid --node-rank %d: must be less than --nnodes (%d)", o.Node, o.Nodes)
	case o.Nodes > 1 && o.rendezvous == "":
		return errors.New("--nnodes requires --rdzv HOST:PORT, the address of machine 0 (the one with --node-rank 0)")
	case o.Nodes > 1 && o.maxRestarts > 0:
		return errors.New("--max-restarts cannot be combined with --nnodes; to restart, rerun the command on every machine")
	}
	return nil
}

// NeedsLauncher reports whether the options require a separate launcher process even for a single rank.
func (o *Options) NeedsLauncher() bool {
	return o.Nodes > 1 || o.maxRestarts > 0 || o.logDir != "" || o.prefix
}

// Config converts the flags to a launcher configuration.
func (o *Options) Config() launcher.Config {
	var grace time.Duration // in Config, 0 means the default, which depends on why the ranks are stopped
	if o.graceFlag.Changed {
		grace = cmp.Or(o.Grace, -1)
	}
	return launcher.Config{
		Nproc: o.Nproc, MasterAddr: o.masterAddr, MasterPort: int(o.masterPort), MaxRestarts: int(o.maxRestarts),
		Nodes: int(o.Nodes), Node: int(o.Node), Rendezvous: o.rendezvous, MeetTimeout: o.rendezvousTimeout, Secret: os.Getenv("SHARDFEED_RDZV_SECRET"),
		LogDir: o.logDir, Prefix: o.prefix, Grace: grace, Signals: userSignals(),
		Restarted: func(attempt int, err error) {
			cli.Logf("%v", err)
			cli.Logf("restarting all ranks (%d of %d)", attempt, o.maxRestarts)
		},
	}
}

// flagNames returns the sorted names of the flags registered by Options.Define.
func flagNames() (names []string) {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(Options).Define(f)
	f.VisitAll(func(flag *pflag.Flag) { names = append(names, flag.Name) })
	return names
}

// IsFlag reports whether name is one of the flags registered by Options.Define.
func IsFlag(name string) bool { return slices.Contains(flagNames(), name) }

// FirstSetFlag returns the name of the first launch flag, in alphabetical order, that was explicitly set in f. It
// returns "" if there is none.
func FirstSetFlag(f *pflag.FlagSet) string {
	for _, name := range flagNames() {
		if f.Changed(name) {
			return name
		}
	}
	return ""
}

// rankCount implements the --nproc flag, which accepts a positive integer or "auto".
type rankCount int

func (n *rankCount) String() string { return strconv.Itoa(int(*n)) }

func (n *rankCount) Type() string { return "N|auto" }

func (n *rankCount) Set(text string) error {
	if text == "auto" {
		*n = rankCount(launcher.CPUs())
		return nil
	}
	count, err := strconv.Atoi(text)
	if err != nil || count < 1 {
		return errors.New("the number of ranks must be a positive integer or auto")
	}
	*n = rankCount(count)
	return nil
}
