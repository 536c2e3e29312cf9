package disk

import (
	"math"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

func TestSpaceFromStatfs(t *testing.T) {
	for name, c := range map[string]struct {
		stat       unix.Statfs_t
		free, size int64
	}{
		"virtiofs":         {unix.Statfs_t{Bsize: 1 << 20, Frsize: 4096, Blocks: 100, Bavail: 10}, 40_960, 409_600},
		"no fragment size": {unix.Statfs_t{Bsize: 512, Blocks: 100, Bavail: 10}, 5120, 51_200},
		"full":             {unix.Statfs_t{Frsize: 512, Blocks: 100}, 0, 51_200},
		"no blocks":        {unix.Statfs_t{Frsize: 512}, math.MaxInt64, 0},
		"endless":          {unix.Statfs_t{Frsize: 4096, Blocks: 1 << 54, Bavail: 1 << 54}, math.MaxInt64, 0},
	} {
		if free, size := spaceFromStatfs(&c.stat); free != c.free || size != c.size {
			t.Errorf("%s: %d of %d bytes are free, want %d of %d", name, free, size, c.free, c.size)
		}
	}
}

// fakeDiskStatfs is a fake statfs that reports the block size and block count of an ordinary disk.
func fakeDiskStatfs(_ string, s *unix.Statfs_t) error {
	*s = unix.Statfs_t{Frsize: 4096, Blocks: 1 << 33}
	return nil
}

var (
	bucket       = Mount{Remote: true, FUSE: true, Bucket: true}
	copiedBucket = Mount{Remote: true, FUSE: true, Bucket: true, Copy: true}
)

func TestFUSEMountsAreRemoteExceptContainerRoot(t *testing.T) {
	table := parseMountTable("30 1 0:41 / / rw shared:1 - fuse.fuse-overlayfs fuse-overlayfs rw\n31 30 0:4 / /data rw - fuse.gcsfuse bucket rw\n")
	if table.isRemote(unix.Mkdev(0, 41), unix.FUSE_SUPER_MAGIC) || !table.isRemote(unix.Mkdev(0, 4), unix.FUSE_SUPER_MAGIC) {
		t.Error("the root of a container must be local, and a bucket must not")
	}
	if !table.isRemote(unix.Mkdev(0, 5), unix.FUSE_SUPER_MAGIC) {
		t.Error("an unknown FUSE file system counts as local")
	}
}

func TestWekaFileSystemIsRemote(t *testing.T) {
	if !isRemote(t.TempDir(), &unix.Statfs_t{Type: 0x18031977}) {
		t.Error("Weka counts as a local disk")
	}
}

func TestMountsAreClassifiedByFileSystemType(t *testing.T) {
	for system, want := range map[string]Mount{
		"ext4 /dev/sda1":          {},
		"fuseblk /dev/sdb1":       {},
		"tmpfs rclone":            {},
		"nfs4 server:/data":       {Remote: true},
		"wekafs backend/default":  {Remote: true},
		"9p share":                {Remote: true},
		"virtiofs share":          {Remote: true},
		"fuse.juicefs JuiceFS:a":  {Remote: true, FUSE: true},
		"fuse other":              {Remote: true, FUSE: true},
		"fuse.sshfs server:/data": {Remote: true, FUSE: true, FewRequests: true},
		"fuse.rclone :s3:data":    {Remote: true, FUSE: true, Bucket: true, Copy: true, MayHideTimes: true},
		"fuse.gcsfuse s3fs":       copiedBucket,
		"fuse.s3fs s3fs":          bucket,
		"fuse.goofys data":        bucket,
		"fuse.geesefs data":       bucket,
		"fuse mountpoint-s3":      bucket,
		"fuse blobfuse2":          {Remote: true, FUSE: true, Bucket: true, Blobfuse: true},
	} {
		table := parseMountTable(`31 30 259:300 / /a\040-\040b rw shared:1 - ` + system + " rw\n")
		if got := table.mountOf(unix.Mkdev(259, 300), fakeDiskStatfs); got != want {
			t.Errorf("%s: %+v, want %+v", system, got, want)
		}
	}
}

func TestGCSFuseIsDetectedOnGKE(t *testing.T) {
	table := parseMountTable(`30 1 0:1 / / rw - overlay overlay rw
31 30 0:2 / /hung rw - fuse other rw
32 30 0:3 / /covered rw - fuse bindfs rw
33 32 0:4 / /covered rw - nfs4 server:/hung rw
34 30 0:3 / /forbidden rw - fuse bindfs rw
35 30 0:3 /train /my\040data rw - fuse bindfs rw
36 30 0:5 / /ssh rw - fuse.sshfs server:/hung rw
`)
	var asked []string
	statfs := func(path string, s *unix.Statfs_t) error {
		asked = append(asked, path)
		if path == "/forbidden" {
			return unix.EACCES
		}
		*s = unix.Statfs_t{Bsize: 1 << 20, Frsize: 128 << 10, Blocks: 1 << 33}
		return nil
	}
	for _, minor := range []uint32{1, 4, 5, 6} {
		if got := table.mountOf(unix.Mkdev(0, minor), statfs); got.Bucket {
			t.Errorf("device %d is %+v, want no bucket", minor, got)
		}
	}
	if got := table.mountOf(unix.Mkdev(0, 3), statfs); got != copiedBucket {
		t.Errorf("a bucket with the name bindfs is %+v, want %+v", got, copiedBucket)
	}
	if want := []string{"/forbidden", "/my data"}; !slices.Equal(asked, want) {
		t.Errorf("statfs was called for %q, want %q", asked, want)
	}
}

func TestMountClassificationInSandboxesAndVMs(t *testing.T) {
	const (
		gVisor  = "9p none rw,trans=fd,rfdno=4,wfdno=4,aname=/,dcache=1000,cache=remote_revalidating"
		overlay = "overlay overlay rw"
	)
	for _, c := range []struct {
		name, root, home string // if home is empty, the root mount is tested
		kind             uint32
		remote, shared   bool
	}{
		{"gVisor's root", gVisor, "", unix.V9FS_MAGIC, false, false},
		{"a volume under gVisor", overlay, gVisor, unix.V9FS_MAGIC, false, false},
		{"a virtual machine's root", "9p host rw,trans=virtio", "", unix.V9FS_MAGIC, false, false},
		{"Kata's root", "virtiofs none rw", "", unix.FUSE_SUPER_MAGIC, false, true},
		{"Docker Desktop's volume", overlay, "virtiofs host rw", unix.FUSE_SUPER_MAGIC, true, true},
		{"a Windows drive in WSL", "ext4 /dev/sdc rw", `9p C:\134 rw,aname=drvfs,cache=5,trans=fd,rfd=5,wfd=5`, unix.V9FS_MAGIC, true, true},
	} {
		text, device := "30 1 0:1 / / rw - "+c.root+"\n", unix.Mkdev(0, 1)
		if c.home != "" {
			text, device = text+"31 30 0:2 / /home rw - "+c.home+"\n", unix.Mkdev(0, 2)
		}
		table := parseMountTable(text)
		if got, want := table.mountOf(device, fakeDiskStatfs), (Mount{Remote: c.remote}); got != want {
			t.Errorf("%s is %+v, want %+v", c.name, got, want)
		}
		if got := table.isRemote(device, c.kind); got != c.shared {
			t.Errorf("%s: shared is %t, want %t", c.name, got, c.shared)
		}
	}
}

func FuzzMounts(f *testing.F) {
	f.Add("31 30 0:4 / /data rw - fuse.rclone bucket rw\n - \n")
	f.Fuzz(func(t *testing.T, text string) {
		table := parseMountTable(text)
		for _, e := range table {
			if m := table.mountOf(e.device, fakeDiskStatfs); m.Copy && !m.Bucket || m.FUSE && !m.Remote {
				t.Errorf("%+v contradicts itself", m)
			}
		}
	})
}
