package clock

import (
	"bytes"
	"os"
	"sync"
	"time"
)

// BootID returns an identifier that changes when the machine reboots. On systems other than Linux, it may also change
// at other times, such as after a sleep.
func BootID() string { return bootID() }

var bootID = sync.OnceValue(func() string {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err == nil {
		return string(bytes.TrimSpace(id))
	}
	return time.Now().Add(-sinceBoot()).UTC().Truncate(10 * time.Second).String()
})
