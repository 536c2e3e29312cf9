//go:build linux

package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// The servers have no authentication worth the name, so a real mount gets a network namespace that has only
// loopback. Its ports are always free there, and no client can reach another host.
const (
	isolated = "SLOWFS_ISOLATED"
	linkPort = "7000"
	s3Server = "127.0.0.1:7001"
)

// runClient mounts the folder with a real client, until the input ends.
func runClient(s *storage, mountpoint, client string) error {
	if os.Getenv(isolated) == "" {
		script := `exec unshare --net sh -ec 'ip link set lo up; exec "$@"' sh "$@"`
		return syscall.Exec("/bin/sh", append([]string{"sh", "-c", script, "sh"}, os.Args...), append(os.Environ(), isolated+"=1"))
	}
	folder, err := filepath.Abs(s.folder)
	if err != nil {
		return err
	}
	bucket, url := filepath.Base(folder), "http://127.0.0.1:"+linkPort
	arguments, ok := map[string][]string{
		"sshfs":  {"127.0.0.1:" + folder, mountpoint, "-f", "-o", "reconnect,directport=" + linkPort},
		"rclone": {"mount", ":s3:" + bucket, mountpoint, "--config=", "--s3-provider=Other", "--s3-env-auth", "--s3-endpoint=" + url},
		"s3fs":   {bucket, mountpoint, "-f", "-o", "use_path_request_style,url=" + url},
	}[client]
	if !ok {
		return fmt.Errorf("-client %s: use sshfs, rclone or s3fs", client)
	}
	l := &link{storage: s, isSFTP: client == "sshfs"}
	if !l.isSFTP {
		server := command("versitygw", "-a", "test", "-s", "test", "-p", s3Server, "-q", "--keep-alive", "posix", "--default-etag", `"1-1"`, filepath.Dir(folder))
		if err := start(server, s3Answers); err != nil {
			return err
		}
	}
	if err := l.listen(); err != nil {
		return err
	}
	unmounted := deviceOf(mountpoint)
	var mounter *exec.Cmd
	mount := func() error {
		mounter = command(client, arguments...)
		return start(mounter, func() bool { return deviceOf(mountpoint) != unmounted })
	}
	if err := mount(); err != nil {
		return err
	}
	defer syscall.Unmount(mountpoint, syscall.MNT_DETACH)
	return s.answer(func(f failure) error {
		if f.Reconnect {
			l.cut()
		}
		if f.Remount {
			return errors.Join(syscall.Unmount(mountpoint, syscall.MNT_DETACH), kill(mounter), mount())
		}
		return nil
	})
}

// command returns a program that has only test credentials, and ends with this one.
func command(name string, arguments ...string) *exec.Cmd {
	cmd := exec.Command(name, arguments...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test", "AWS_EC2_METADATA_DISABLED=true"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// start starts a program, and waits until it is ready.
func start(cmd *exec.Cmd, isReady func() bool) error {
	var said strings.Builder
	cmd.Stderr = &said
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("no FUSE mount: %w", err)
	}
	for began := time.Now(); !isReady(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > 30*time.Second {
			_ = kill(cmd)
			return fmt.Errorf("%s didn't start: %s", cmd.Path, &said)
		}
	}
	return nil
}

func kill(cmd *exec.Cmd) error {
	defer cmd.Wait()
	return cmd.Process.Kill()
}

func s3Answers() bool {
	c, err := net.Dial("tcp", s3Server)
	return err == nil && c.Close() == nil
}

func deviceOf(path string) uint64 {
	var stat syscall.Stat_t
	_ = syscall.Stat(path, &stat) // a broken mount shows at the first read
	return uint64(stat.Dev)
}
