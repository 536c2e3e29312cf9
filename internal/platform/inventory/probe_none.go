//go:build !cuda

package inventory

import "errors"

var errNoTag = errors.New("inventory: cannot query GPUs, because this program was built without -tags cuda")

// Probe returns the GPUs of this machine. Without the cuda build tag, it always returns an error.
func Probe() (Inventory, error) { return Inventory{}, errNoTag }

// Now returns the current utilization of a GPU. Without the cuda build tag, it always returns an error.
func Now(uuid string) (Usage, error) { return Usage{}, errNoTag }
