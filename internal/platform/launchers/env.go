package launchers

import (
	"cmp"
	"net/netip"
	"strconv"
	"strings"
)

// Env reads a rank's environment variables by their torchrun names, whichever launcher has set them.
type Env struct {
	// Launcher is nil if the process was started by torchrun, by a launcher that imitates it, or without a launcher.
	Launcher *Launcher
	getenv   func(string) string
}

// Detect returns the Env for the variables that getenv returns.
func Detect(getenv func(string) string) Env { return Env{find(getenv), getenv} }

// Outer returns the Env that would be detected if RANK were not set. If a script or torchrun has set RANK, this is
// the Env of the mpirun or srun that started it. Its Launcher is nil if there is none.
func (e Env) Outer() Env {
	return Detect(func(name string) string {
		if name == "RANK" {
			return ""
		}
		return e.getenv(name)
	})
}

// Name returns the name of the variable that Get reads for the given torchrun variable.
func (e Env) Name(name string) string {
	if e.Launcher == nil {
		if name == "LOCAL_WORLD_SIZE" && e.getenv(name) == "" && e.getenv("LOCAL_SIZE") != "" {
			return "LOCAL_SIZE" // DeepSpeed's launcher
		}
		return name
	}
	if translated := e.Launcher.Names[name]; translated != "" && e.getenv(translated) != "" {
		return translated
	}
	return name
}

// Get returns the launcher's value for the given torchrun variable, or "" if it has none.
func (e Env) Get(name string) string {
	hasPodPerRank := e.Launcher != nil && e.Launcher.HasPodPerRank
	switch {
	case hasPodPerRank && name == "LOCAL_RANK":
		return "0"
	case hasPodPerRank && name == "LOCAL_WORLD_SIZE":
		return "1"
	case e.Launcher == Slurm && name == "LOCAL_WORLD_SIZE":
		return tasksOnNode(e.getenv("SLURM_STEP_TASKS_PER_NODE"), e.getenv("SLURM_NODEID"))
	}
	return e.getenv(e.Name(name))
}

// Count returns the result of Get as a number, or 0 if it is not a positive integer.
func (e Env) Count(name string) int {
	n, err := strconv.Atoi(e.Get(name))
	if err != nil {
		return 0
	}
	return max(0, n)
}

// LocalRanks returns the number of ranks on this machine, or 0 if the environment does not state it.
func (e Env) LocalRanks() int {
	if n := e.Count("LOCAL_WORLD_SIZE"); n > 0 {
		return n
	}
	size := e.Count("WORLD_SIZE")
	// A script may have copied only the rank and the world size from the variables of mpirun or srun.
	if outer := e.Outer(); outer.Count("WORLD_SIZE") == size && outer.Count("LOCAL_WORLD_SIZE") > 0 {
		return outer.Count("LOCAL_WORLD_SIZE")
	}
	if IsLoopback(cmp.Or(e.Get("SHARDFEED_ADDR"), "["+strings.Trim(e.Get("MASTER_ADDR"), "[]")+"]:0")) {
		return size
	}
	return 0
}

// IsLoopback reports whether the host in addr (host:port) is localhost or a loopback IP address.
//
// It avoids package net, which would make every program that imports package loader link to the C library.
func IsLoopback(addr string) bool {
	host, port, ok := strings.Cut(addr, ":")
	if inBrackets, hasBrackets := strings.CutPrefix(addr, "["); hasBrackets {
		host, port, ok = strings.Cut(inBrackets, "]:")
	}
	if !ok || strings.ContainsAny(port, ":[]") {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.Zone() == "" && ip.IsLoopback()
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
