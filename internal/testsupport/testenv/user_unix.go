//go:build unix

package testenv

import (
	"errors"
	"os"
	"syscall"
)

// AsNobody is an environment entry for a subprocess of a test that runs as root. The subprocess, which must be the test
// binary, then switches to an unprivileged user. Starting it as that user would fail if a private umask made the binary
// executable only by its owner.
const AsNobody = nobodyVariable + "=1"

const nobodyVariable = "SHARDFEED_TEST_AS_NOBODY"

func init() {
	if os.Getenv(nobodyVariable) == "" || os.Geteuid() != 0 {
		return
	}
	const nobody = 65534
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(nobody), syscall.Setuid(nobody)); err != nil {
		panic(err)
	}
}
