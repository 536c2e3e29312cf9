package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

func newLaunch() *cobra.Command {
	var o launchOptions
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "launch [flags] -- PROGRAM [ARGUMENT…]",
		Short: "Start a program as several ranks",
		Long: `Start a program several times on this machine, as the ranks of one run. Each
rank gets the variables that torchrun sets: RANK, WORLD_SIZE, LOCAL_RANK,
LOCAL_WORLD_SIZE, MASTER_ADDR, MASTER_PORT, TORCHELASTIC_RESTART_COUNT and more.

If a rank fails, the launcher stops the others. It restarts all ranks up to
--max-restarts times, and then exits with status 1. If the launcher is
interrupted or killed, all ranks end. It forwards SIGUSR1 and SIGUSR2 to them.

To use several machines, run a launcher on each of them, with --nnodes and
--rdzv. If a rank fails, the ranks on all machines end. In a pod of Kubeflow,
these options come from the variables that it sets for torchrun.

With --prefix or --log-dir the output of the ranks goes through pipes, line by
line.`,
		Example: `  shardfeed launch --nproc 4 -- ./mytrainer --lr 0.1
  shardfeed launch --nproc auto --max-restarts 3 --log-dir logs -- python train.py
  shardfeed launch --nnodes 2 --node-rank 1 --rdzv node0:29400 --nproc 8 -- \
    shardfeed train --device cuda`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.Usagef("no program to launch: give it after --, with its arguments")
			}
			if timeout < 0 {
				return cli.Usagef("--timeout is %v: give a duration such as 30s, or 0", timeout)
			}
			if err := readPod(cmd.Flags(), os.Getenv); err != nil {
				return err
			}
			if err := o.validate(); err != nil {
				return cli.Usage(err)
			}
			if several := rendezvous.RankVariable(); several != "" && !strings.HasPrefix(several, "RANK=") && o.nodes == 1 {
				cli.Say("this process is one of several (%s), and each starts its own run: use --nnodes for a single run", several)
			}
			cfg := o.config()
			cfg.Args = args
			cfg.Timeout = timeout
			cfg.Prefix = cfg.Prefix || !cmd.Flags().Changed("prefix") && cfg.Nproc > 1
			return launch.Run(cmd.Context(), cfg)
		},
	}
	f := cmd.Flags()
	f.SetInterspersed(false) // options after the program belong to it
	o.flags(f)
	f.Lookup("prefix").Usage += " (default if there are several ranks)"
	f.DurationVar(&timeout, "timeout", 0, "how long the other ranks may run after one has exited with status 0 (0 means forever)")
	return cli.Interruptible(cmd)
}

// launchOptions are the options of commands that start ranks.
type launchOptions struct {
	nproc       rankCount
	masterAddr  string
	masterPort  uint16
	maxRestarts uint16
	logDir      string
	prefix      bool
	grace       time.Duration

	nodes, node uint16
	rendezvous  string
	meet        time.Duration
}

func (o *launchOptions) flags(f *pflag.FlagSet) {
	o.nproc = 2
	f.Var(&o.nproc, "nproc", "number of ranks to start on this machine; auto means one for each CPU")
	f.StringVar(&o.masterAddr, "master-addr", "", "address of this machine, at which ranks connect to rank 0 (default 127.0.0.1)")
	f.Uint16Var(&o.masterPort, "master-port", 0, "port at which ranks connect to rank 0 (0 means any free port)")
	f.Uint16Var(&o.maxRestarts, "max-restarts", 0, "how often to restart all ranks after a failure")
	cli.OutputVar(f, &o.logDir, "log-dir", "directory for the output of each rank, as in attempt-0/rank-3/stdout.log (default none)")
	f.BoolVar(&o.prefix, "prefix", false, "start each line of output with [RANK]")
	f.Uint16Var(&o.nodes, "nnodes", 1, "number of machines; start a launcher on each of them, where only --node-rank and --nproc may differ")
	f.Uint16Var(&o.node, "node-rank", 0, "number of this machine, starting at 0")
	f.StringVar(&o.rendezvous, "rdzv", "", "HOST:PORT of machine 0, to which the launchers connect; set SHARDFEED_RDZV_SECRET to the same value on all machines to reject others")
	f.DurationVar(&o.meet, "rdzv-timeout", 5*time.Minute, "how long the launchers wait for each other")
	f.DurationVar(&o.grace, "grace", 3*time.Second, "time between SIGTERM and SIGKILL when ranks are stopped")
}

// validate checks the options for several machines.
func (o *launchOptions) validate() error {
	switch {
	case o.nodes < 1:
		return fmt.Errorf("--nnodes is %d: give at least 1", o.nodes)
	case o.node >= o.nodes:
		return fmt.Errorf("--node-rank is %d, but --nnodes is %d: machines are numbered from 0", o.node, o.nodes)
	case o.nodes > 1 && o.rendezvous == "":
		return errors.New("--nnodes needs --rdzv HOST:PORT, the address of machine 0")
	case o.nodes > 1 && o.maxRestarts > 0:
		return errors.New("--max-restarts can't be used with --nnodes: restart the launchers instead")
	}
	return nil
}

// used reports whether an option needs a launcher even for a single rank.
func (o *launchOptions) used() bool {
	return o.nodes > 1 || o.maxRestarts > 0 || o.logDir != "" || o.prefix
}

// launchFlags returns the flags of launchOptions, to look up their names.
func launchFlags() *pflag.FlagSet {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(launchOptions).flags(f)
	return f
}

// givenLaunchFlag returns the name of an option of launchOptions that is set in
// f, or "".
func givenLaunchFlag(f *pflag.FlagSet) (name string) {
	launchFlags().VisitAll(func(flag *pflag.Flag) {
		if name == "" && f.Changed(flag.Name) {
			name = flag.Name
		}
	})
	return name
}

// ranks returns the number of ranks to start.
func (o *launchOptions) ranks() int { return int(o.nproc) }

// config returns the configuration of the launcher.
func (o *launchOptions) config() launch.Config {
	grace := o.grace
	if grace <= 0 {
		grace = -1 // in Config, 0 means the default
	}
	return launch.Config{
		Nproc: o.ranks(), MasterAddr: o.masterAddr, MasterPort: int(o.masterPort), MaxRestarts: int(o.maxRestarts),
		Nodes: int(o.nodes), Node: int(o.node), Rendezvous: o.rendezvous, MeetTimeout: o.meet, Secret: os.Getenv("SHARDFEED_RDZV_SECRET"),
		LogDir: o.logDir, Prefix: o.prefix, Grace: grace, Signals: userSignals(),
		Restarted: func(attempt int, err error) {
			cli.Say("%v", err)
			cli.Say("restarting all ranks (%d of %d)", attempt, o.maxRestarts)
		},
	}
}

// rankCount is the value of --nproc.
type rankCount int

func (n *rankCount) String() string { return strconv.Itoa(int(*n)) }

func (n *rankCount) Type() string { return "N|auto" }

func (n *rankCount) Set(text string) error {
	if text == "auto" {
		*n = rankCount(launch.CPUs())
		return nil
	}
	count, err := strconv.Atoi(text)
	if err != nil || count < 1 {
		return errors.New("give at least 1, or auto")
	}
	*n = rankCount(count)
	return nil
}

// readPod sets the options that are not given from the variables that Kubeflow
// sets for torchrun in each pod: the pod is a machine.
func readPod(f *pflag.FlagSet, getenv func(string) string) error {
	if getenv("TORCHELASTIC_RUN_ID") != "" { // a launcher has read them
		return nil
	}
	values := map[string]string{"nnodes": getenv("PET_NNODES"), "node-rank": getenv("PET_NODE_RANK"), "nproc": getenv("PET_NPROC_PER_NODE")}
	if least, most, found := strings.Cut(values["nnodes"], ":"); found && least == most {
		values["nnodes"] = least
	}
	switch each := values["nproc"]; each {
	case "cpu":
		values["nproc"] = "auto"
	case "auto", "gpu":
		found, err := probe("cuda")
		if n := len(found.Devices); n > 0 {
			values["nproc"] = strconv.Itoa(n)
		} else if each == "gpu" {
			return fmt.Errorf("PET_NPROC_PER_NODE is gpu, but this pod has none: %s: give --nproc", cause(found, err))
		}
	}
	if values["nnodes"] != "" && values["nnodes"] != "1" {
		// The older PyTorchJob has only MASTER_ADDR and MASTER_PORT.
		host, port := cmp.Or(getenv("PET_MASTER_ADDR"), getenv("MASTER_ADDR")), cmp.Or(getenv("PET_MASTER_PORT"), getenv("MASTER_PORT"))
		if host != "" && port != "" {
			values["rdzv"] = net.JoinHostPort(host, port)
		}
	}
	for name, value := range values {
		if value == "" || f.Changed(name) {
			continue
		}
		if err := f.Set(name, value); err != nil {
			return fmt.Errorf("the variables of Kubeflow for torchrun (PET_…) say --%s %s: %w: give --%s", name, value, err, name)
		}
	}
	return nil
}
