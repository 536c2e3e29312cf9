package source

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/glob"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// diskBackend is the backend for the local file system, including network mounts.
type diskBackend struct{}

func (diskBackend) find(ctx context.Context, l *listing, name string) ([]File, error) {
	name = slashpath.Normalize(name)
	info, err := inflight.FromContext(ctx).Stat(ctx, name)
	var p glob.Pattern
	switch {
	case err == nil && disk.IsFile(info):
		return []File{fileFromInfo(name, info)}, nil
	case err == nil && info.IsDir():
		p.Base = slashpath.Clean(name) + "/"
	case err == nil:
		return nil, fmt.Errorf("%s is neither a file nor a directory", name)
	case fault.Is(err, syscall.ENOENT) && glob.IsPattern(name): // Windows calls a name with wildcards invalid
		if p, err = glob.Parse(name); err != nil {
			return nil, err
		}
	default:
		if link, ok := annexLink(name); ok {
			return nil, fmt.Errorf("%w (%w)", link.annexLinkError(), fs.ErrNotExist)
		}
		return nil, err
	}
	files, err := walk(ctx, p, l.lost.Link)
	if err == nil && len(files) == 0 {
		err = remote.NoFilesError(name)
	}
	return files, err
}

func (d diskBackend) sibling(ctx context.Context, f File, name string) (File, error) {
	dir, _ := filepath.Split(f.Name)
	return firstFile(d.find(ctx, new(listing), dir+name))
}

func fileFromInfo(name string, info fs.FileInfo) File {
	tag := strconv.FormatInt(info.ModTime().UnixNano(), 10)
	return File{Name: name, Size: info.Size(), Tag: tag, Root: name, changeTime: disk.VersionOf(info).Changed}
}

// checkUnchanged returns an error if the size or modification time in info differs from the one recorded in f.
func (f File) checkUnchanged(info fs.FileInfo) error {
	if now := fileFromInfo(f.Name, info); now.Size != f.Size || now.Tag != f.Tag {
		return changedError(f.Name)
	}
	return nil
}

// CheckUnchanged returns an error if the local file f is inaccessible, or has changed since it was listed.
func CheckUnchanged(f File) error {
	return retryOnReconnect(fault.IsTransient, func() error {
		info, err := os.Stat(f.Name)
		if err != nil {
			return err
		}
		return f.checkUnchanged(info)
	})
}

// IsSameVersion reports whether info describes the listed version of the local file f. It is stricter than
// CheckUnchanged: it detects a new version with the old modification time, and also a change of permissions.
func (f File) IsSameVersion(info fs.FileInfo) bool {
	changeTime := disk.VersionOf(info).Changed
	hasChangeTimes := f.changeTime != 0 && changeTime != 0
	return f.checkUnchanged(info) == nil && (!hasChangeTimes || f.changeTime == changeTime)
}

// retryOnReconnect calls access, and retries it after the errors that may occur while a network mount
// reconnects. Later retries are delayed, because requests keep failing until the new connection is up.
func retryOnReconnect(mayBeReconnecting func(error) bool, access func() error) error {
	err := access()
	for _, pause := range []time.Duration{0, 20 * time.Millisecond, 200 * time.Millisecond} {
		if err == nil || !mayBeReconnecting(err) {
			break
		}
		time.Sleep(pause)
		err = access()
	}
	return err
}

// MountOf describes the file system that contains the named file. For a URL or an inaccessible file, it returns the
// zero Mount, which represents a local disk.
func MountOf(ctx context.Context, name string) disk.Mount {
	if IsRemote(name) {
		return disk.Mount{}
	}
	requests := inflight.FromContext(ctx)
	info, err := requests.Stat(ctx, name)
	if err != nil {
		return disk.Mount{}
	}
	return requests.Mount(info)
}
