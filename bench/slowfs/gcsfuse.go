//go:build linux

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

func isGCSFuse(client string) bool { return strings.HasPrefix(client, "gcsfuse") }

// gcsfuseArguments returns the gcsfuse arguments for connecting to the server at url, followed by extra. The first
// four flags keep gcsfuse from querying a cloud metadata server.
func gcsfuseArguments(url string, extra ...string) []string {
	return append([]string{
		"--anonymous-access", "--disable-autoconfig", "--machine-type=none", "--enable-hns=false",
		"--custom-endpoint=" + url + "/storage/v1/", "--foreground", "--implicit-dirs", "--temp-dir=" + os.TempDir(),
	}, extra...)
}

// gcsServer returns a command that runs a fake GCS server, which serves a writable in-memory copy of dir as a bucket.
// Sibling directories become buckets too.
func gcsServer(dir string) *exec.Cmd {
	return newCommand("fake-gcs-server", "-scheme", "http", "-host", "127.0.0.1", "-port", serverPort, "-public-host", "127.0.0.1",
		"-external-url", "http://"+bucketServer, "-log-level", "error", "-backend", "memory", "-data", filepath.Dir(dir))
}

// mountLikeGKE mounts bucket in the same way as GKE's CSI driver. It creates a mount of type "fuse", with no subtype
// and the bucket name as its source, and passes the open /dev/fuse descriptor to gcsfuse.
func mountLikeGKE(gcsfuse *exec.Cmd, bucket, mountpoint string) error {
	fd, err := syscall.Open("/dev/fuse", syscall.O_RDWR|syscall.O_CLOEXEC, 0) // os.Open would make it non-blocking
	if err != nil {
		return fmt.Errorf("cannot create FUSE mount: %w", err)
	}
	device := os.NewFile(uintptr(fd), "/dev/fuse")
	options := fmt.Sprintf("fd=%d,allow_other,default_permissions,rootmode=40000,user_id=0,group_id=0", fd)
	if err = syscall.Mount(bucket, mountpoint, "fuse", 0, options); err == nil {
		gcsfuse.ExtraFiles = []*os.File{device}
		err = gcsfuse.Start()
	}
	device.Close() // so that requests fail if gcsfuse exits
	if err != nil {
		return fmt.Errorf("cannot create FUSE mount: %w", err)
	}
	if _, err := os.Stat(mountpoint); err != nil { // blocks until gcsfuse responds
		return fmt.Errorf("gcsfuse failed to start: %w", err)
	}
	return nil
}
