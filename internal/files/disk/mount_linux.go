package disk

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// blockSize returns the unit of the block counts. Bsize is only the best size for a transfer.
func blockSize(s *unix.Statfs_t) int64 {
	if s.Frsize == 0 {
		return int64(s.Bsize)
	}
	return int64(s.Frsize)
}

// networkTypes has the network file systems in the kernel: their names in mountinfo, and their types in statfs.
var networkTypes = map[string]uint32{
	"nfs": 0x6969, "nfs4": 0x6969, "smbfs": 0x517b, "cifs": 0xff534d42, "smb3": 0xfe534d42,
	"lustre": 0x0bd00bd0, "gpfs": 0x47504653, "ceph": 0x00c36400, "afs": 0x5346414f, "beegfs": 0x19830326,
	"wekafs": 0x18031977, "9p": unix.V9FS_MAGIC, "virtiofs": unix.FUSE_SUPER_MAGIC,
}

// fusePrograms describes the FUSE programs that need their own handling. Any other counts as a client of a file server.
var fusePrograms = map[string]Mount{
	"fuse-overlayfs": {}, "bindfs": {}, "mergerfs": {}, "gocryptfs": {}, "encfs": {}, // their files are on this machine

	"sshfs":         {Remote: true, FUSE: true, FewRequests: true},
	"rclone":        {Remote: true, FUSE: true, Bucket: true, Copy: true, MayHideTimes: true},
	"gcsfuse":       {Remote: true, FUSE: true, Bucket: true, Copy: true},
	"s3fs":          {Remote: true, FUSE: true, Bucket: true}, // it keeps a copy of each open file itself
	"mountpoint-s3": {Remote: true, FUSE: true, Bucket: true},
	"goofys":        {Remote: true, FUSE: true, Bucket: true},
	"geesefs":       {Remote: true, FUSE: true, Bucket: true},
	"blobfuse2":     {Remote: true, FUSE: true, Bucket: true, Blobfuse: true},
}

// isRemote reports whether the file system of a directory keeps its files on another machine.
func isRemote(dir string, s *unix.Statfs_t) bool {
	kind := uint32(s.Type)
	if kind != unix.FUSE_SUPER_MAGIC && kind != unix.V9FS_MAGIC {
		return slices.Contains(slices.Collect(maps.Values(networkTypes)), kind)
	}
	info, err := os.Stat(dir)
	return err != nil || readMountTable().isRemote(Device(info), kind)
}

// Device returns the number of the device that has a file.
func Device(info fs.FileInfo) uint64 { return uint64(info.Sys().(*syscall.Stat_t).Dev) }

// MountOf describes the file system that a device has now. It sends no request to any other mount, since that might hang.
func MountOf(device uint64) Mount { return readMountTable().mountOf(device, unix.Statfs) }

// mountEntry is a line of proc_pid_mountinfo(5).
type mountEntry struct {
	device  uint64
	point   string // where it is mounted
	kind    string // the type of the file system, such as fuse
	subtype string // what follows the dot in a type such as fuse.sshfs
	source  string
	options string // those of the file system, separated by commas
}

// mountTable has the mounts of this process. A mount that covers another comes after it.
type mountTable []mountEntry

func readMountTable() mountTable {
	text, _ := os.ReadFile("/proc/self/mountinfo") // without it, all files are read as from a disk
	return parseMountTable(string(text))
}

// pathEscapes restores the characters of a path that mountinfo writes as octal numbers.
var pathEscapes = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

func parseMountTable(mountinfo string) (table mountTable) {
	for line := range strings.Lines(mountinfo) {
		mount, system, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " - ")
		fields := strings.SplitN(mount, " ", 6)
		if len(fields) < 5 {
			continue
		}
		var major, minor uint32
		if _, err := fmt.Sscanf(fields[2], "%d:%d", &major, &minor); err != nil {
			continue
		}
		e := mountEntry{device: unix.Mkdev(major, minor), point: pathEscapes.Replace(fields[4])}
		kind, rest, _ := strings.Cut(system, " ")
		e.kind, e.subtype, _ = strings.Cut(kind, ".")
		e.source, e.options, _ = strings.Cut(rest, " ")
		table = append(table, e)
	}
	return table
}

// mountOf implements MountOf. Tests pass their own statfs.
func (t mountTable) mountOf(device uint64, statfs func(string, *unix.Statfs_t) error) Mount {
	e, known := t.find(device)
	if !known {
		return Mount{}
	}
	// GKE's driver sets no subtype, and the source is the name of the bucket.
	if e.kind == "fuse" && e.subtype == "" && t.isGCSFuse(device, statfs) {
		return fusePrograms["gcsfuse"]
	}
	return e.describe()
}

// isRemote reports whether a FUSE or 9p device keeps its files on another machine. kind is its type in statfs, which
// isn't enough to tell, because both protocols also serve local files.
func (t mountTable) isRemote(device uint64, kind uint32) bool {
	if e, known := t.find(device); known {
		return e.describe().Remote
	}
	return kind == unix.FUSE_SUPER_MAGIC // it may be a bucket, also behind the virtiofs of a sandbox
}

// find returns the first mount of a device. It doesn't find the disks of a sandbox.
func (t mountTable) find(device uint64) (mountEntry, bool) {
	i := slices.IndexFunc(t, func(e mountEntry) bool { return e.device == device })
	if i < 0 || t.isSandboxDisk(t[i]) {
		return mountEntry{}, false
	}
	return t[i], true
}

// isSandboxDisk reports whether a mount is how a sandbox reaches the disks of its host. Such a sandbox has no disk that
// is more local, and its temporary directory may be in memory.
func (t mountTable) isSandboxDisk(e mountEntry) bool {
	if e.kind != "9p" && e.kind != "virtiofs" {
		return false
	}
	isRoot := t.deviceAt("/") == e.device
	isGVisor := strings.Contains(e.options, ",dcache=") // gVisor shows every volume as 9p, with this option that Linux lacks
	return isRoot || isGVisor
}

// deviceAt returns the device that is visible at a mount point, or 0.
func (t mountTable) deviceAt(point string) uint64 {
	for _, e := range slices.Backward(t) {
		if e.point == point {
			return e.device
		}
	}
	return 0
}

// isGCSFuse reports whether a device has the fixed sizes that gcsfuse reports.
func (t mountTable) isGCSFuse(device uint64, statfs func(string, *unix.Statfs_t) error) bool {
	for _, e := range t {
		if e.device != device || t.deviceAt(e.point) != device {
			continue
		}
		var s unix.Statfs_t
		if statfs(e.point, &s) == nil {
			return s.Blocks == 1<<33 && blockSize(&s) == 128<<10
		}
	}
	return false
}

// describe returns what the names of a mount say about it.
func (e mountEntry) describe() Mount {
	if e.kind != "fuse" {
		return Mount{Remote: networkTypes[e.kind] != 0}
	}
	if m, known := fusePrograms[cmp.Or(e.subtype, e.source)]; known { // Mountpoint and blobfuse2 set no subtype
		return m
	}
	return Mount{Remote: true, FUSE: true}
}
