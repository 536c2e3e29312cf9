//go:build linux

// Slowfs mounts a read-only view of a directory with the latency of a network
// file system, and counts the requests.
//
//	slowfs [-latency 5ms] [-limit 16] [-readahead BYTES] [-queue 12] DIR MOUNTPOINT
//	slowfs [-latency 5ms] -client sshfs|rclone|s3fs|gcsfuse DIR MOUNTPOINT
//
// The first form simulates the file system. The second starts a real client with
// its defaults, and a real server, and delays the link between them.
// The client gcsfuse-gke is mounted as on GKE, and gcsfuse-renames can rename
// directories. All gcsfuse variants use a writable in-memory copy of DIR.
//
// It prints a line when the mount is ready. Then it answers each line of its
// input with the counts since the last one, as JSON. That line is {}, or names a
// byte that can't be read from now on: {"File": "a.jpg", "Offset": 9, "Errno": 5}.
// For a real client, it may instead be {"Reconnect": true} or {"Remount": true}.
//
// It unmounts at the end of its input. Start it in a private mount namespace,
// so that nothing stays mounted after a kill either.
//
// It is a module of its own, so that shardfeed doesn't depend on a FUSE library.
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
		DisableReadDirPlus:       true, // so each file needs a stat of its own
		MaxReadAhead:             readAhead,
		DisableXAttrs:            true,
		ExplicitDataCacheControl: true, // so a read needs no stat
	})
	if err != nil {
		return fmt.Errorf("cannot create FUSE mount (requires root and /dev/fuse): %w", err)
	}
	defer syscall.Unmount(mountpoint, syscall.MNT_DETACH) // a reader may still have files open
	go server.Serve()
	if err := server.WaitMount(); err != nil {
		return err
	}
	return s.answer(func(f failure) error {
		s.failures.Store(f.File, f)
		return nil
	})
}

// answer calls cause with each line of the input, and prints the counts.
func (s *storage) answer(cause func(failure) error) error {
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
		if err := cause(f); err != nil {
			return err
		}
	}
}

// A failure is the error for all reads that include one byte of a file, or the end of a real client's connections.
type failure struct {
	File   string // relative to the folder
	Offset int64
	Errno  syscall.Errno

	Reconnect, Remount bool
}
