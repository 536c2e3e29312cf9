package disk

// Mount describes the properties of a file system that affect how it should be read. The zero value describes a local
// disk.
type Mount struct {
	// Remote is true if the files are stored on another machine.
	Remote bool
	// FUSE is true if a FUSE daemon serves the remote files. By default, the kernel sends it at most 12 read-ahead
	// requests at a time.
	FUSE bool
	// FewRequests is true if the daemon cannot serve more than those 12 requests concurrently, as with sshfs.
	FewRequests bool
	// Bucket is true if the files are in an object store, where reading at a new offset starts a download of many
	// megabytes.
	Bucket bool
	// Copy is true if random reads from a file are slower than copying the whole file.
	Copy bool
	// MayHideTimes is true if the daemon can be configured to report the directory's modification time for each file,
	// as with rclone's --no-modtime.
	MayHideTimes bool
	// Blobfuse is true if the daemon is blobfuse2, which downloads whole files unless it is in streaming mode.
	Blobfuse bool
}
