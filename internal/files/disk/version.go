package disk

import "time"

// Version is the metadata used to detect that a file was written or replaced. On Linux, it changes even if the file's
// size and modification time are preserved.
type Version struct {
	Size              int64
	Modified, Changed int64 // mtime and ctime, in Unix nanoseconds
	Inode             uint64
}

// TimeUntilStable returns how much longer a write to the file could leave its timestamp unchanged, given the limited
// timestamp resolution. Some file systems store only whole seconds.
func (v Version) TimeUntilStable() time.Duration {
	modified, tick := time.Unix(0, v.Modified), 10*time.Millisecond
	if modified.Nanosecond() == 0 {
		tick = 2 * time.Second
	}
	return max(0, tick-time.Since(modified).Abs())
}
