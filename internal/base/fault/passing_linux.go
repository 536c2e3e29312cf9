package fault

import "syscall"

// systemErrnos lists the transient errors that are specific to this operating system.
var systemErrnos = []syscall.Errno{syscall.EREMOTEIO}
