// Package doctor implements the doctor command, which reports the hardware, libraries and cluster environment
// available for training. Each entry in the report is called a check.
package doctor

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/probe"
)

// options holds the flags of the doctor command.
type options struct {
	json     bool
	required []string
	ranks    bool
	gpus     bool
	isChild  bool
	probe    string
}

// Command returns the doctor command. Its report starts with the given program version.
func Command(version string) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check this machine's hardware and libraries for training",
		Long: `Check this machine's training setup, and show how to install anything that is
missing. The report covers CPUs, memory, GPUs with their driver and libraries,
the cluster environment, and the cache.

With --gpus, doctor tests all GPUs instead and prints their speeds. It tests
copying from pinned memory, overlapping copies with compute, each kernel, an
all-reduce, and a few training steps. The exit status is 1 if a test fails or
its result differs from the CPU's. To test several machines, start one rank per
GPU, for example with srun. Each rank also prints its CPUs and its GPU's NUMA
node, and warns if it is bound to a single core or to the wrong socket.

With --ranks, the ranks connect to each other as they do in training, and
compare their clocks and working directories. Start the command the same way as
your training job, for example: srun shardfeed doctor --ranks. One rank on each
machine prints a report.

With --need, the exit status is 1 if any of the specified components is missing:
gpu, nccl, cublas, cudnn, openblas, turbojpeg, deflate or webp.`,
		Example: `  shardfeed doctor
  shardfeed doctor --gpus
  shardfeed doctor --need gpu,nccl --json
  mpirun -n 2 shardfeed doctor --ranks`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.probe != "" {
				return probe.Respond(os.Stdout, o.probe)
			}
			if o.gpus {
				return o.testGPUs(cmd.Context(), detectMachine(version))
			}
			return o.run(cmd.Context(), detectMachine(version))
		},
	}
	f := cmd.Flags()
	f.BoolVar(&o.json, "json", false, "print a JSON object for each check")
	f.StringSliceVar(&o.required, "need", nil, "fail if one of these is missing: "+strings.Join(optionalComponents, ", "))
	f.BoolVar(&o.ranks, "ranks", false, "check that ranks started by torchrun, mpirun or srun can connect to each other")
	f.BoolVar(&o.gpus, "gpus", false, "test copies, kernels, NCCL and training on all GPUs")
	cmd.MarkFlagsMutuallyExclusive("gpus", "ranks")
	cmd.MarkFlagsMutuallyExclusive("gpus", "need")
	f.BoolVar(&o.isChild, "child", false, "") // passed by launchTests
	f.MarkHidden("child")
	f.StringVar(&o.probe, "probe", "", "") // passed by probe.Library
	f.MarkHidden("probe")
	return cmd
}

func (o *options) run(ctx context.Context, m machine) (err error) {
	var rankChecks []check
	if o.ranks {
		rankChecks, err = m.connectRanks(ctx)
		if err != nil {
			return err
		}
		if m.world.LocalRank > 0 {
			return nil
		}
	}
	checks := slices.Concat(m.runChecks(), rankChecks, cacheChecks())
	var missingNames []string
	for _, name := range o.required {
		if slices.ContainsFunc(checks, func(c check) bool { return c.Name == name }) {
			continue
		}
		if !slices.Contains(optionalComponents, name) {
			return cli.Usagef("invalid --need %s: must be gpu, nccl, cublas, cudnn, openblas, turbojpeg, deflate or webp", name)
		}
		missingNames = append(missingNames, name) // the report omits components that this system cannot use
	}
	if err := printReport(os.Stdout, checks, o.json); err != nil {
		return err
	}
	for _, c := range checks {
		if c.Status == missing && slices.Contains(o.required, c.Name) {
			missingNames = append(missingNames, c.Name)
		}
	}
	if missingNames != nil {
		return fmt.Errorf("required components are missing on this machine: %s", strings.Join(missingNames, ", "))
	}
	return nil
}

// optionalComponents lists the names that --need accepts on every system.
var optionalComponents = []string{"gpu", "nccl", "cublas", "cudnn", "openblas", "turbojpeg", "deflate", "webp"}
