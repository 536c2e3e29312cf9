package affinity

import (
	"errors"
	"fmt"
	"os"
	"runtime"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// initialMaxProcs is the value of GOMAXPROCS before the program's main function could change it.
var initialMaxProcs = runtime.GOMAXPROCS(0)

// Of returns the CPUs that the process with the given ID may run on, or nil if they are unknown.
func Of(pid int) CPUs {
	if portable.Enabled() {
		return nil
	}
	return processCPUs(pid)
}

// BindToDevice restricts all threads of this process to those of its CPUs that are on the socket of the device with
// the given PCI address. It sets no memory policy, because Linux allocates on the local node by default.
//
// It fails if that would leave the process fewer CPUs than min(share, its current number of CPUs).
func BindToDevice(pci string, share int) error { return System().bindToDevice(pci, share) }

func (t Topology) bindToDevice(pci string, share int) error {
	cpus, err := t.chooseCPUs(pci, Of(os.Getpid()), share)
	if err != nil {
		return err
	}
	if err := bindThreads(cpus); err != nil {
		return fmt.Errorf("cannot bind to CPUs %v: %w", cpus, err)
	}
	// The runtime would adapt GOMAXPROCS only after a second. This call would discard a value that the user has chosen.
	if os.Getenv("GOMAXPROCS") == "" && runtime.GOMAXPROCS(0) == initialMaxProcs {
		runtime.SetDefaultGOMAXPROCS()
	}
	return nil
}

// chooseCPUs returns the CPUs in allowed that are on the socket of the device.
func (t Topology) chooseCPUs(pci string, allowed CPUs, share int) (CPUs, error) {
	if len(allowed) == 0 {
		return nil, errors.New("this system does not report which CPUs a process may run on")
	}
	location, err := t.Locate(pci)
	if err != nil {
		return nil, err
	}
	cpus := allowed.Intersect(location.Socket)
	if len(cpus) == 0 {
		return nil, fmt.Errorf("the socket of PCI device %s has CPUs %v, but this process may run only on CPUs %v; "+
			"turn off the launcher's CPU binding, or request CPUs on that socket", pci, location.Socket, allowed)
	}
	if share = min(share, len(allowed)); len(cpus) < share {
		advice := "turn off the launcher's CPU binding, or request CPUs on that socket"
		if len(cpus) == len(location.Socket) {
			advice = "to use only that socket anyway, set GOMAXPROCS to the number of its CPUs"
		}
		return nil, fmt.Errorf("only %d of this process's CPUs (%v) are on the socket of PCI device %s (%v), which is less than its share of %d; %s",
			len(cpus), allowed, pci, location.Socket, share, advice)
	}
	return cpus, nil
}
