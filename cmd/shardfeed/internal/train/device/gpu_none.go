//go:build !cuda

package device

import "errors"

func gpuOf(int) (string, error) { return "", errNoTag }

func countGPUs() (int, error) { return 0, errNoTag }

func checkNCCL() error { return errNoTag }

// OutOfMemory reports whether err says that a GPU has too little memory.
func OutOfMemory(error) bool { return false }

// errNoTag is the error of GPU functions in the default build.
var errNoTag = errors.New("this program was built without -tags cuda")
