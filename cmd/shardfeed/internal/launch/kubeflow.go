package launch

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/probe"
)

// ApplyKubeflowEnv fills in unset launch flags from the environment variables that Kubeflow provides for torchrun.
// Each pod counts as one machine. If usesNCCL is true, all MIG instances of a GPU count as a single GPU.
func ApplyKubeflowEnv(f *pflag.FlagSet, usesNCCL bool) error {
	if os.Getenv("TORCHELASTIC_RUN_ID") != "" { // a parent launcher has already applied the variables
		return nil
	}
	values := map[string]string{"nnodes": os.Getenv("PET_NNODES"), "node-rank": os.Getenv("PET_NODE_RANK"), "nproc": os.Getenv("PET_NPROC_PER_NODE")}
	if minNodes, maxNodes, found := strings.Cut(values["nnodes"], ":"); found && minNodes == maxNodes {
		values["nnodes"] = minNodes
	}
	switch perNode := values["nproc"]; perNode {
	case "cpu":
		values["nproc"] = "auto"
	case "auto", "gpu":
		found, err := probe.Library("cuda")
		n := len(found.Devices)
		if usesNCCL {
			n = found.Ranks
		}
		if n > 0 {
			values["nproc"] = strconv.Itoa(n)
		} else if perNode == "gpu" && !f.Changed("nproc") {
			return fmt.Errorf("PET_NPROC_PER_NODE is set to gpu, but no GPU is available in this pod: %w; "+
				"request a GPU for the pod, or set the number of processes with --nproc",
				cmp.Or(err, errors.New("the driver did not find any GPU")))
		}
	}
	if values["nnodes"] != "" && values["nnodes"] != "1" {
		// The older PyTorchJob sets only MASTER_ADDR and MASTER_PORT.
		host := cmp.Or(os.Getenv("PET_MASTER_ADDR"), os.Getenv("MASTER_ADDR"))
		port := cmp.Or(os.Getenv("PET_MASTER_PORT"), os.Getenv("MASTER_PORT"))
		if host != "" && port != "" {
			values["rdzv"] = net.JoinHostPort(host, port)
		}
	}
	for name, value := range values {
		if value == "" || f.Changed(name) {
			continue
		}
		if err := f.Set(name, value); err != nil {
			return fmt.Errorf("the PET_* environment variables from Kubeflow set --%s to the invalid value %s: "+
				"%w; pass --%s to override it", name, value, err, name)
		}
	}
	return nil
}
