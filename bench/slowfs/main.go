//go:build linux

// Slowfs mounts a read-only view of a directory with the latency of a network file system, and counts the requests.
//
//	slowfs [-latency 5ms] [-limit 16] [-readahead BYTES] [-queue 12] DIR MOUNTPOINT
//	slowfs [-latency 5ms] -client sshfs|rclone|s3fs|gcsfuse DIR MOUNTPOINT
//
// The first form simulates the file system. The second starts a real server and a real client with default settings,
// and adds latency to the connection between them. The gcsfuse-gke client is mounted as on GKE, and gcsfuse-renames
// can rename directories. All gcsfuse variants use a writable in-memory copy of DIR.
//
// Slowfs prints a line when the mount is ready. For each line of standard input, it then prints the request counts
// since the previous line, as JSON. An input line is either {}, or makes one byte of a file unreadable: {"File":
// "a.jpg", "Offset": 9, "Errno": 5}. With a real client, it may instead be {"Reconnect": true} or {"Remount": true}.
//
// Slowfs unmounts the directory when its standard input is closed. Run it in a private mount namespace, so that the
// mount also disappears if the process is killed.
//
// It is a separate module, so that shardfeed does not depend on a FUSE library.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

func main() {
	log.SetFlags(0)
	latency := flag.Duration("latency", 5*time.Millisecond, "latency of each request")
	limit := flag.Uint("limit", 0, "maximum number of concurrent requests; 0 means no limit")
	readAhead := flag.Int("readahead", 0, "maximum kernel read-ahead in bytes; 0 means the kernel's default")
	queue := flag.Int("queue", 4096, "maximum number of concurrent read-ahead requests; most FUSE file systems use 12")
	client := flag.String("client", "", "a real client to use: sshfs, rclone, rclone-no-modtime, s3fs, gcsfuse, gcsfuse-renames or gcsfuse-gke")
	name := flag.String("name", "slowfs", "FUSE file system name that the simulated mount reports")
	flag.Parse()
	if flag.NArg() != 2 {
		log.Fatal("usage: slowfs [FLAGS] DIR MOUNTPOINT; use -help to list the flags")
	}
	s := &storage{folder: flag.Arg(0), latency: *latency, slots: make(chan struct{}, *limit)}
	var err error
	if *client == "" {
		err = simulate(s, flag.Arg(1), *name, *readAhead, *queue)
	} else {
		err = runClient(s, flag.Arg(1), *client)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func simulate(s *storage, mountpoint, name string, readAhead, queue int) error {
	s.RawFileSystem = fs.NewNodeFS(&node{storage: s}, &fs.Options{})
	server, err := fuse.NewServer(s, mountpoint, &fuse.MountOptions{
		Name:                     name,
		DirectMountStrict:        true,
		DirectMountFlags:         syscall.MS_RDONLY | syscall.MS_NOSUID | syscall.MS_NODEV,
		MaxBackground:            queue,
		DisableReadDirPlus:       true, // require a separate stat request for each file
		MaxReadAhead:             readAhead,
		DisableXAttrs:            true,
		ExplicitDataCacheControl: true, // avoid a stat request for each read
	})
	if err != nil {
		return fmt.Errorf("cannot create FUSE mount (requires root and /dev/fuse): %w", err)
	}
	defer syscall.Unmount(mountpoint, syscall.MNT_DETACH) // a reader may still have files open
	go server.Serve()
	if err := server.WaitMount(); err != nil {
		return err
	}
	return s.serveCommands(func(f failure) error {
		s.failures.Store(f.File, f)
		return nil
	})
}

// serveCommands reads JSON-encoded failures from standard input until EOF, and passes each to inject. It prints the
// request counts at the start, and after each input.
func (s *storage) serveCommands(inject func(failure) error) error {
	input := json.NewDecoder(os.Stdin)
	output := json.NewEncoder(os.Stdout)
	for {
		if err := output.Encode(s.takeCounts()); err != nil {
			return err
		}
		var f failure
		if err := input.Decode(&f); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if err := inject(f); err != nil {
			return err
		}
	}
}

// A failure describes a fault to inject. It either makes all reads that cover byte Offset of File fail with Errno, or
// forces a real file system client to reconnect or remount.
type failure struct {
	File   string // path relative to the mounted directory
	Offset int64
	Errno  syscall.Errno

	Reconnect, Remount bool
}
