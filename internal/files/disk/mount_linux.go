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

// blockSize returns the size in bytes of the blocks that s counts. It prefers Frsize, because Bsize is only the
// optimal transfer size.
func blockSize(s *unix.Statfs_t) int64 {
	if s.Frsize == 0 {
		return int64(s.Bsize)
	}
	return int64(s.Frsize)
}

// networkTypes maps the mountinfo name of each in-kernel network file system to its statfs magic number.
var networkTypes = map[string]uint32{
	"nfs": 0x6969, "nfs4": 0x6969, "smbfs": 0x517b, "cifs": 0xff534d42, "smb3": 0xfe534d42,
	"lustre": 0x0bd00bd0, "gpfs": 0x47504653, "ceph": 0x00c36400, "afs": 0x5346414f, "beegfs": 0x19830326,
	"wekafs": 0x18031977, "9p": unix.V9FS_MAGIC, "virtiofs": unix.FUSE_SUPER_MAGIC,
}

// fuseDaemons describes the FUSE file systems that need special handling. All others are assumed to be network file
// system clients.
var fuseDaemons = map[string]Mount{
	"fuse-overlayfs": {}, "bindfs": {}, "mergerfs": {}, "gocryptfs": {}, "encfs": {}, // backed by local files

	"sshfs":         {Remote: true, FUSE: true, FewRequests: true},
	"rclone":        {Remote: true, FUSE: true, Bucket: true, Copy: true, MayHideTimes: true},
	"gcsfuse":       {Remote: true, FUSE: true, Bucket: true, Copy: true},
	"s3fs":          {Remote: true, FUSE: true, Bucket: true}, // s3fs already caches each open file locally
	"mountpoint-s3": {Remote: true, FUSE: true, Bucket: true},
	"goofys":        {Remote: true, FUSE: true, Bucket: true},
	"geesefs":       {Remote: true, FUSE: true, Bucket: true},
	"blobfuse2":     {Remote: true, FUSE: true, Bucket: true, Blobfuse: true},
}

// isRemote reports whether dir is on a file system that stores its files on another machine. s is the statfs result
// for dir.
func isRemote(dir string, s *unix.Statfs_t) bool {
	magic := uint32(s.Type)
	if magic != unix.FUSE_SUPER_MAGIC && magic != unix.V9FS_MAGIC {
		return slices.Contains(slices.Collect(maps.Values(networkTypes)), magic)
	}
	info, err := os.Stat(dir) // the answer affects only speed
	return err != nil || readMountTable().isRemote(Device(info), magic)
}

// Device returns the ID of the device that contains the file.
func Device(info fs.FileInfo) uint64 { return uint64(info.Sys().(*syscall.Stat_t).Dev) }

// MountOf describes the file system that is currently mounted from device. It never accesses other mounts, since they
// might hang.
func MountOf(device uint64) Mount { return readMountTable().mountOf(device, unix.Statfs) }

// mountEntry is a parsed line of /proc/self/mountinfo. See proc_pid_mountinfo(5).
type mountEntry struct {
	device     uint64
	mountPoint string
	fsType     string // file system type, such as "fuse"
	subtype    string // the part of the type after the dot, such as "sshfs" in "fuse.sshfs"
	source     string
	options    string // comma-separated superblock options
}

// mountTable lists the mounts visible to this process. A later mount hides earlier ones at the same mount point.
type mountTable []mountEntry

func readMountTable() mountTable {
	text, _ := os.ReadFile("/proc/self/mountinfo") // on failure, all files are treated as local
	return parseMountTable(string(text))
}

// pathEscapes decodes the octal escapes that mountinfo uses in paths.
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
		e := mountEntry{device: unix.Mkdev(major, minor), mountPoint: pathEscapes.Replace(fields[4])}
		kind, rest, _ := strings.Cut(system, " ")
		e.fsType, e.subtype, _ = strings.Cut(kind, ".")
		e.source, e.options, _ = strings.Cut(rest, " ")
		table = append(table, e)
	}
	return table
}

// mountOf implements MountOf. statfs is a parameter so that tests can fake it.
func (t mountTable) mountOf(device uint64, statfs func(string, *unix.Statfs_t) error) Mount {
	e, known := t.find(device)
	if !known {
		return Mount{}
	}
	// GKE's driver sets no subtype, and the source is the name of the bucket.
	if e.fsType == "fuse" && e.subtype == "" && t.isGCSFuse(device, statfs) {
		return fuseDaemons["gcsfuse"]
	}
	return e.classify()
}

// isRemote reports whether a FUSE or 9p device stores its files on another machine. magic is its statfs type, which
// is not conclusive by itself, because both protocols can also serve local files.
func (t mountTable) isRemote(device uint64, magic uint32) bool {
	if e, known := t.find(device); known {
		return e.classify().Remote
	}
	return magic == unix.FUSE_SUPER_MAGIC // it may be a bucket, even behind a sandbox's virtiofs
}

// find returns the first mount of device. It returns false if there is none, or if the mount is a host disk exposed
// to a sandbox.
func (t mountTable) find(device uint64) (mountEntry, bool) {
	i := slices.IndexFunc(t, func(e mountEntry) bool { return e.device == device })
	if i < 0 || t.isSandboxDisk(t[i]) {
		return mountEntry{}, false
	}
	return t[i], true
}

// isSandboxDisk reports whether e is a 9p or virtiofs mount through which a sandbox, such as gVisor, accesses its
// host's disks. These mounts are not treated as network mounts, because the sandbox has no other local disk, and its
// temporary directory may be in memory.
func (t mountTable) isSandboxDisk(e mountEntry) bool {
	if e.fsType != "9p" && e.fsType != "virtiofs" {
		return false
	}
	isRoot := t.deviceAt("/") == e.device
	isGVisor := strings.Contains(e.options, ",dcache=") // gVisor shows every volume as 9p, with this nonstandard option
	return isRoot || isGVisor
}

// deviceAt returns the device that is visible at a mount point, or 0.
func (t mountTable) deviceAt(point string) uint64 {
	for _, e := range slices.Backward(t) {
		if e.mountPoint == point {
			return e.device
		}
	}
	return 0
}

// isGCSFuse reports whether device is a gcsfuse mount, which it recognizes by the fixed block count and block size
// that gcsfuse reports.
func (t mountTable) isGCSFuse(device uint64, statfs func(string, *unix.Statfs_t) error) bool {
	for _, e := range t {
		if e.device != device || t.deviceAt(e.mountPoint) != device {
			continue
		}
		var s unix.Statfs_t
		if statfs(e.mountPoint, &s) == nil {
			return s.Blocks == 1<<33 && blockSize(&s) == 128<<10
		}
	}
	return false
}

// classify returns the properties of the mount, based on its file system type, subtype and source.
func (e mountEntry) classify() Mount {
	if e.fsType != "fuse" {
		return Mount{Remote: networkTypes[e.fsType] != 0}
	}
	if m, known := fuseDaemons[cmp.Or(e.subtype, e.source)]; known { // Mountpoint and blobfuse2 set no subtype
		return m
	}
	return Mount{Remote: true, FUSE: true}
}
