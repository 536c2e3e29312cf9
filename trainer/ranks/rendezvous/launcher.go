package rendezvous

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/addrfile"
)

// launcher describes the environment variables set by a job launcher other than torchrun, such as mpirun or srun.
type launcher struct {
	// names maps torchrun's variable names to this launcher's equivalents.
	names map[string]string
	// hasPodPerRank is true if each rank runs in a separate Kubernetes pod.
	hasPodPerRank bool
}

var (
	openMPI = &launcher{names: map[string]string{
		"RANK": "OMPI_COMM_WORLD_RANK", "WORLD_SIZE": "OMPI_COMM_WORLD_SIZE",
		"LOCAL_RANK": "OMPI_COMM_WORLD_LOCAL_RANK", "LOCAL_WORLD_SIZE": "OMPI_COMM_WORLD_LOCAL_SIZE",
	}}
	mvapich = &launcher{names: map[string]string{
		"RANK": "MV2_COMM_WORLD_RANK", "WORLD_SIZE": "MV2_COMM_WORLD_SIZE",
		"LOCAL_RANK": "MV2_COMM_WORLD_LOCAL_RANK", "LOCAL_WORLD_SIZE": "MV2_COMM_WORLD_LOCAL_SIZE",
	}}
	hydra = &launcher{names: map[string]string{ // the process manager used by MPICH and Intel MPI
		"RANK": "PMI_RANK", "WORLD_SIZE": "PMI_SIZE",
		"LOCAL_RANK": "MPI_LOCALRANKID", "LOCAL_WORLD_SIZE": "MPI_LOCALNRANKS",
	}}
	pmix  = &launcher{names: map[string]string{"RANK": "PMIX_RANK"}}
	slurm = &launcher{names: map[string]string{
		"RANK": "SLURM_PROCID", "WORLD_SIZE": "SLURM_STEP_NUM_TASKS",
		"LOCAL_RANK": "SLURM_LOCALID", "LOCAL_WORLD_SIZE": "SLURM_STEP_TASKS_PER_NODE",
	}}
	kubeflow = &launcher{hasPodPerRank: true, names: map[string]string{
		"RANK": "PET_NODE_RANK", "WORLD_SIZE": "PET_NNODES",
		"MASTER_ADDR": "PET_MASTER_ADDR", "MASTER_PORT": "PET_MASTER_PORT",
	}}
	indexedJob = &launcher{hasPodPerRank: true, names: map[string]string{"RANK": "JOB_COMPLETION_INDEX"}}
)

// findLauncher detects from the environment which launcher started this process. It returns nil if the process was
// started by torchrun or without a launcher.
func findLauncher(getenv func(string) string) *launcher {
	isSet := func(name string) bool { return getenv(name) != "" }
	inSlurmStep := isSet("SLURM_STEP_ID") && isSet("SLURM_STEP_NUM_TASKS") // set by srun, but not in an sbatch script
	inKubeflowPod := isSet("PET_NODE_RANK") && isSet("PET_NNODES")
	hasLocalLauncher := isSet("LOCAL_RANK") || isSet("TORCHELASTIC_RUN_ID")
	switch {
	case inKubeflowPod && !hasLocalLauncher:
		return kubeflow // a PyTorchJob also sets RANK, but to the pod's index
	case isSet("RANK"):
		return nil
	// MPI may run inside a Slurm job.
	case isSet("OMPI_COMM_WORLD_SIZE"):
		return openMPI
	case isSet("MV2_COMM_WORLD_SIZE"):
		return mvapich
	case isSet("PMI_SIZE") && (isSet("MPI_LOCALNRANKS") || !inSlurmStep): // srun --mpi=pmi2 sets PMI_SIZE, too
		return hydra
	case inSlurmStep:
		return slurm
	case isSet("PMIX_RANK"):
		return pmix
	// The pods of a Kubernetes indexed job may be independent runs. However, pod 0 must not run alone if WORLD_SIZE
	// shows that other pods will try to join it.
	case isSet("JOB_COMPLETION_INDEX") && (getenv("JOB_COMPLETION_INDEX") != "0" || isSet("WORLD_SIZE")):
		return indexedJob
	}
	return nil
}

// newEnvParser returns a parser that translates torchrun's variable names to those of the detected launcher. It
// records an error if variables from different launchers conflict.
func newEnvParser(getenv func(string) string) envParser {
	l := findLauncher(getenv)
	v := envParser{launcher: l}
	if l == nil {
		v.resolveName = func(name string) string {
			if name == "LOCAL_WORLD_SIZE" && getenv(name) == "" && getenv("LOCAL_SIZE") != "" {
				return "LOCAL_SIZE" // DeepSpeed's launcher
			}
			return name
		}
		v.get = func(name string) string { return getenv(v.resolveName(name)) }
		v.checkRankConflict()
		return v
	}
	v.resolveName = func(name string) string {
		if translated := l.names[name]; translated != "" && getenv(translated) != "" {
			return translated
		}
		return name
	}
	v.get = func(name string) string {
		switch {
		case l.hasPodPerRank && name == "LOCAL_RANK":
			return "0"
		case l.hasPodPerRank && name == "LOCAL_WORLD_SIZE":
			return "1"
		case l == slurm && name == "LOCAL_WORLD_SIZE":
			return tasksOnNode(getenv("SLURM_STEP_TASKS_PER_NODE"), getenv("SLURM_NODEID"))
		}
		return getenv(v.resolveName(name))
	}
	if rank := v.get("RANK"); rank != "" && v.get("WORLD_SIZE") == "" {
		v.errorf("this process is part of a distributed job (%s=%s)", v.resolveName("RANK"), rank)
	}
	size, explicitSize := v.get("WORLD_SIZE"), getenv("WORLD_SIZE")
	perNode := getenv("PET_NPROC_PER_NODE")
	needsSeveralRanks := perNode != "" && perNode != "1"
	switch {
	case l == kubeflow && size != "1" && needsSeveralRanks:
		v.errorf("PET_NPROC_PER_NODE is %s, so this pod must run several ranks; "+
			"start the program with shardfeed launch -- PROGRAM, which reads this variable", perNode)
	case explicitSize != "" && explicitSize != size:
		v.errorf("WORLD_SIZE is %s, but %s is %s; unset WORLD_SIZE", explicitSize, v.resolveName("WORLD_SIZE"), size)
	}
	return v
}

// checkRankConflict records an error if RANK conflicts with the rank assigned by mpirun or srun. It skips the check
// if RANK was set by a nested launcher such as torchrun, because the two may then legitimately differ.
func (v *envParser) checkRankConflict() {
	rank, size := v.get("RANK"), v.get("WORLD_SIZE")
	if rank == "" || v.get("TORCHELASTIC_RUN_ID") != "" {
		return
	}
	env := v.get
	outer := findLauncher(func(name string) string {
		if name == "RANK" {
			return ""
		}
		return env(name)
	})
	if outer == nil || outer.hasPodPerRank { // not running under mpirun or srun
		return
	}
	if size == "1" || env(outer.names["WORLD_SIZE"]) != size {
		return
	}
	if name := outer.names["RANK"]; env(name) != "" && env(name) != rank {
		v.errorf("RANK is %s, but %s is %s; unset RANK and WORLD_SIZE", rank, name, env(name))
	}
}

// RankVariable returns the name and value of the environment variable from which [FromEnv] reads the rank, such as
// "SLURM_PROCID=1". It returns "" if this process was not started as a rank by a launcher.
func RankVariable() string { return rankVariable(os.Getenv) }

func rankVariable(getenv func(string) string) string {
	v := newEnvParser(getenv)
	if v.get("RANK") == "" || v.isSingleProcess() {
		return ""
	}
	return v.resolveName("RANK") + "=" + v.get("RANK")
}

// isSingleProcess reports whether a launcher other than torchrun started this process with a world size of 1.
func (v *envParser) isSingleProcess() bool { return v.launcher != nil && v.get("WORLD_SIZE") == "1" }

// parseAddress determines from the environment how to reach rank 0, and sets w.Addr, w.Agent and w.Job accordingly.
func (v *envParser) parseAddress(w *World) {
	if addr := v.get("SHARDFEED_ADDR"); addr != "" {
		if !addrfile.IsValidAddr(addr) {
			v.errorf("invalid SHARDFEED_ADDR %q: must be host:port", addr)
			return
		}
		w.Addr = addr
		return
	}
	host, port := v.get("MASTER_ADDR"), noDefault
	if v.launcher != nil && !v.launcher.hasPodPerRank {
		nodes := "SLURM_JOB_NODELIST"
		switch v.launcher {
		case slurm:
			nodes = "SLURM_STEP_NODELIST"
			w.Job = "srun-" + v.get("SLURM_JOB_ID") + "." + v.get("SLURM_STEP_ID")
		case openMPI:
			if job := v.get("PMIX_NAMESPACE"); job != "" {
				w.Job = "mpirun-" + job
			}
		}
		isSingleNode := v.get("LOCAL_WORLD_SIZE") == v.get("WORLD_SIZE")
		if !isSingleNode {
			host = cmp.Or(host, firstHost(v.get(nodes)))
		}
		if host == "" || isSingleNode && w.Job != "" {
			return
		}
		port = defaultPort(w.Job)
	}
	port = v.parseInt("MASTER_PORT", port, 1, 65535)
	switch addr := net.JoinHostPort(strings.Trim(host, "[]"), strconv.Itoa(port)); {
	case host == "":
		v.errorf("%s is not set", v.expectedName("MASTER_ADDR"))
	case port < 0:
	case v.launcher == nil && v.get("TORCHELASTIC_USE_AGENT_STORE") == "True":
		w.Agent, w.Job = addr, v.get("TORCHELASTIC_RUN_ID")+"/"+v.get("TORCHELASTIC_RESTART_COUNT")
	default:
		w.Addr = addr
	}
}

// defaultPort derives a port from a hash of the job name, so that jobs on the same machine rarely collide. The port
// is below the ephemeral range. If job is empty, it returns torchrun's default port.
func defaultPort(job string) int {
	if job == "" {
		return 29500
	}
	h := fnv.New32a()
	fmt.Fprint(h, job)
	return 15000 + int(h.Sum32()%17000)
}

// firstHost returns the first host in a Slurm node list. For example, it returns "n01" for "n[01-03,07],m1".
func firstHost(list string) string {
	var host strings.Builder
	for list != "" && list[0] != ',' {
		if list[0] != '[' {
			host.WriteByte(list[0])
			list = list[1:]
			continue
		}
		numbers, rest, _ := strings.Cut(list[1:], "]")
		first, _, _ := strings.Cut(numbers, ",")
		first, _, _ = strings.Cut(first, "-")
		host.WriteString(first)
		list = rest
	}
	return host.String()
}

// tasksOnNode returns the task count for the given node index from a Slurm tasks-per-node list, in which "2(x3),1"
// stands for 2, 2, 2, 1. It returns "" if the list has no entry for the node.
func tasksOnNode(list, node string) string {
	left, err := strconv.Atoi(node)
	if err != nil {
		return ""
	}
	for part := range strings.SplitSeq(list, ",") {
		tasks, repeated, _ := strings.Cut(part, "(x")
		times, err := strconv.Atoi(strings.TrimSuffix(repeated, ")"))
		if err != nil {
			times = 1
		}
		if left < times {
			return tasks
		}
		left -= times
	}
	return ""
}
