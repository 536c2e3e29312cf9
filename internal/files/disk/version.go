package disk

// Version changes if a file is written or replaced. On Linux, it does so even if the file's size
// and modification time are kept.
type Version struct {
	Size              int64
	Modified, Changed int64 // in nanoseconds
	Inode             uint64
}
