// Package launch implements the launch command. It also defines the flags for starting ranks, which the train command
// uses too.
package launch

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// Command returns the launch command.
func Command() *cobra.Command {
	var o Options
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "launch [flags] -- PROGRAM [ARGUMENT…]",
		Short: "Launch a program on multiple ranks",
		Long: `Start multiple copies of a program on this machine as the ranks of one job. Each
rank gets the environment variables that torchrun sets, including RANK,
WORLD_SIZE, LOCAL_RANK, LOCAL_WORLD_SIZE, MASTER_ADDR, MASTER_PORT and
TORCHELASTIC_RESTART_COUNT.

If a rank fails, shardfeed launch stops the other ranks. It restarts all ranks
up to --max-restarts times, and then exits with status 1. If it is interrupted
or killed, all ranks are stopped. After SIGINT, SIGTERM or SIGHUP, they have 30
seconds to exit; a second Ctrl-C kills them at once. SIGUSR1 and SIGUSR2 are
forwarded to them.

To use multiple machines, run shardfeed launch on each one with --nnodes and
--rdzv. If a rank fails, the ranks on all machines are stopped. In a Kubeflow
pod, these options are read from the variables that Kubeflow sets for torchrun.

With --prefix or --log-dir, each rank's output is captured through pipes and
forwarded line by line.`,
		Example: `  shardfeed launch --nproc 4 -- ./mytrainer --lr 0.1
  shardfeed launch --nproc auto --max-restarts 3 --log-dir logs -- python train.py
  shardfeed launch --nnodes 2 --node-rank 1 --rdzv node0:29400 --nproc 8 -- \
    shardfeed train --device cuda`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.Usagef("no program to launch; specify the program and its arguments after --")
			}
			if timeout < 0 {
				return cli.Usagef("invalid --timeout %v: must not be negative", timeout)
			}
			if err := ApplyKubeflowEnv(cmd.Flags(), false); err != nil {
				return err
			}
			if err := o.Validate(); err != nil {
				return cli.Usage(err)
			}
			rankVariable := rendezvous.RankVariable()
			if rankVariable != "" && !strings.HasPrefix(rankVariable, "RANK=") && o.Nodes == 1 {
				cli.Logf("shardfeed launch is running in multiple processes (%s), and each will start an independent job; "+
					"use --nnodes to start a single job", rankVariable)
			}
			cfg := o.Config()
			cfg.Args = args
			cfg.Timeout = timeout
			cfg.Prefix = cfg.Prefix || !cmd.Flags().Changed("prefix") && cfg.Nproc > 1
			return Run(cmd.Context(), cfg)
		},
	}
	f := cmd.Flags()
	f.SetInterspersed(false) // flags after the program name are passed to the program
	o.Define(f)
	f.Lookup("prefix").Usage += " (default if there are several ranks)"
	f.DurationVar(&timeout, "timeout", 0, "how long the other ranks may run after one has exited with status 0 (0 means forever)")
	return cli.Interruptible(cmd)
}
