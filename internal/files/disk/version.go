package disk

import "time"

// Version changes if a file is written or replaced. On Linux, it does so even if the file's size
// and modification time are kept.
type Version struct {
	Size              int64
	Modified, Changed int64 // in nanoseconds
	Inode             uint64
}

// Unsettled returns for how long the file could still be written without getting another
// timestamp. Some file systems store only seconds.
func (v Version) Unsettled() time.Duration {
	modified, tick := time.Unix(0, v.Modified), 10*time.Millisecond
	if modified.Nanosecond() == 0 {
		tick = 2 * time.Second
	}
	return max(0, tick-time.Since(modified).Abs())
}
