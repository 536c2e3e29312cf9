//go:build linux

package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// A node is a file or directory in the simulated file system. Unlike in go-fuse's loopback file system, each path has
// its own inode and page cache, so hard links can be used to simulate a large dataset.
type node struct {
	fs.Inode
	storage *storage
	name    string // path relative to the mounted directory
}

func (n *node) path() string { return filepath.Join(n.storage.folder, n.name) }

// stat stores the node's attributes in out, and returns how long the kernel may cache them. The durations are within
// the default ranges of NFS.
func (n *node) stat(out *fuse.Attr) (time.Duration, syscall.Errno) {
	var stat syscall.Stat_t
	if err := syscall.Stat(n.path(), &stat); err != nil {
		return 0, fs.ToErrno(err)
	}
	out.FromStat(&stat)
	out.Ino = 0 // let go-fuse assign the inode number
	if out.IsDir() {
		return time.Minute, fs.OK
	}
	return 3 * time.Second, fs.OK
}

func (n *node) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	valid, errno := n.stat(&out.Attr)
	out.SetTimeout(valid)
	return errno
}

func (n *node) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	child := &node{storage: n.storage, name: filepath.Join(n.name, name)}
	valid, errno := child.stat(&out.Attr)
	if errno != fs.OK {
		return nil, errno
	}
	out.SetAttrTimeout(valid)
	out.SetEntryTimeout(valid)
	if known := n.GetChild(name); known != nil {
		return known, fs.OK
	}
	return n.NewInode(ctx, child, fs.StableAttr{Mode: out.Mode}), fs.OK
}

func (n *node) Readdir(context.Context) (fs.DirStream, syscall.Errno) {
	return fs.NewLoopbackDirStream(n.path())
}

func (n *node) Read(_ context.Context, _ fs.FileHandle, buf []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	if value, ok := n.storage.failures.Load(n.name); ok {
		if f := value.(failure); offset <= f.Offset && f.Offset < offset+int64(len(buf)) {
			return nil, f.Errno
		}
	}
	file, err := os.Open(n.path())
	if err != nil {
		return nil, fs.ToErrno(err)
	}
	defer file.Close()
	size, err := file.ReadAt(buf, offset)
	if err != nil && err != io.EOF {
		return nil, fs.ToErrno(err)
	}
	return fuse.ReadResultData(buf[:size]), fs.OK
}
