package cores

import (
	"os"

	"golang.org/x/sys/unix"
)

// parentCPUs returns the number of CPUs that the parent process may run on, or 0 if unknown.
func parentCPUs() int {
	var set unix.CPUSet
	_ = unix.SchedGetaffinity(os.Getppid(), &set) // on error, the set stays empty
	return set.Count()
}
