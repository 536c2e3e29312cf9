package source

import (
	"context"
	"path/filepath"
	"time"

	storage "github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// rcloneDefaultTime is the modification time that rclone reports when the real one is unknown.
var rcloneDefaultTime = time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC)

// HasUnknownTime reports whether the named file is on a mount that reports a placeholder instead of its modification
// time. Replacing the file with one of the same size would go unnoticed, so data that earlier runs cached for it
// cannot be trusted.
func HasUnknownTime(ctx context.Context, name string) bool {
	if IsRemote(name) {
		return false
	}
	requests := inflight.FromContext(ctx)
	info, err := requests.Stat(ctx, name) // reading the file reports the error
	return err == nil && isPlaceholderTime(ctx, name, requests.Mount(info), info.ModTime())
}

// isPlaceholderTime reports whether modified, the modification time that mount reports for the named file, is a
// placeholder rather than the real time.
func isPlaceholderTime(ctx context.Context, name string, mount storage.Mount, modified time.Time) bool {
	if !mount.Remote || !mount.FUSE {
		return false
	}
	if modified.Unix() <= 0 || modified.Equal(rcloneDefaultTime) {
		return true
	}
	if !mount.MayHideTimes {
		return false
	}
	if target, err := filepath.EvalSymlinks(name); err == nil { // name may be a link from another file system into the mount
		name = target
	}
	folder, err := inflight.FromContext(ctx).Stat(ctx, slashpath.Dir(name)) // reading the file reports a failure of the mount
	return err == nil && modified.Equal(folder.ModTime())
}
