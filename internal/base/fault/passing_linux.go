package fault

import "syscall"

// systemErrnos are the passing errors that not every system has.
var systemErrnos = []syscall.Errno{syscall.EREMOTEIO}
