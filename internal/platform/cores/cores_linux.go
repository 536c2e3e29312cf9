package cores

import (
	"os"

	"golang.org/x/sys/unix"
)

// cpusOfParent returns the number of CPUs that the parent process may run on, or 0.
func cpusOfParent() int {
	var set unix.CPUSet
	_ = unix.SchedGetaffinity(os.Getppid(), &set) // after an error, it is empty
	return set.Count()
}
