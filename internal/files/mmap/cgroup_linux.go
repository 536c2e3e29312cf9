package mmap

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// cgroupLimit returns the lowest memory limit of this process's cgroup and its ancestors, in cgroups v1 and v2.
// Ancestors matter because Slurm, for example, limits the job's cgroup but runs tasks in nested cgroups.
func cgroupLimit(root fs.FS) int64 {
	read := func(name string) string {
		text, _ := fs.ReadFile(root, strings.TrimPrefix(name, "/")) // a missing file sets no limit
		return strings.TrimSpace(string(text))
	}
	limit := int64(math.MaxInt64)
	for _, dir := range cgroupDirs(read("/proc/self/cgroup"), read("/proc/self/mountinfo")) {
		// The kernel also reclaims the page cache above memory.high.
		for _, file := range []string{"memory.max", "memory.high", "memory.limit_in_bytes"} {
			if n, err := strconv.ParseInt(read(path.Join(dir, file)), 10, 64); err == nil { // the text may be "max"
				limit = min(limit, n)
			}
		}
	}
	return limit
}

// cgroupDirs returns the directories of a process's memory cgroup and its visible ancestors. The arguments are the
// contents of /proc/self/cgroup and /proc/self/mountinfo: see cgroups(7) and proc_pid_mountinfo(5).
func cgroupDirs(cgroups, mountinfo string) []string {
	hasMemory := func(list string) bool { return slices.Contains(strings.Split(list, ","), "memory") }
	cgroupPaths := map[string]string{} // the process's cgroup path, keyed by file system type
	for line := range strings.SplitSeq(cgroups, "\n") {
		switch f := strings.SplitN(line, ":", 3); {
		case len(f) < 3:
		case f[1] == "":
			cgroupPaths["cgroup2"] = f[2]
		case hasMemory(f[1]):
			cgroupPaths["cgroup"] = f[2]
		}
	}
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\134`, `\`).Replace
	dirs := []string{"/sys/fs/cgroup", "/sys/fs/cgroup/memory"} // the usual locations in a container, even without /proc
	for line := range strings.SplitSeq(mountinfo, "\n") {
		before, after, _ := strings.Cut(line, " - ")
		mount, system := strings.Fields(before), strings.Fields(after)
		if len(mount) < 5 || len(system) < 3 {
			continue
		}
		fsType, options := system[0], system[2]
		isOtherController := fsType == "cgroup" && !hasMemory(options)
		if cgroupPaths[fsType] == "" || isOtherController {
			continue
		}
		// A container may mount only its own part of the hierarchy.
		relPath, inside := strings.CutPrefix(cgroupPaths[fsType]+"/", strings.TrimSuffix(unescape(mount[3]), "/")+"/")
		if !inside || strings.HasPrefix(relPath, "../") {
			continue
		}
		dir := unescape(mount[4])
		for name := range strings.SplitSeq(relPath, "/") {
			dirs = append(dirs, dir)
			dir = path.Join(dir, name)
		}
	}
	return dirs
}
