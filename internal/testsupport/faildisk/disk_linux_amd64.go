package faildisk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// disk models what has reached the platter. Everything that exists at the start of a run has. After that, a file's
// contents get there when the file is synced, and a directory's entries when the directory is synced.
type disk struct {
	root     string
	volatile []string
	inodes   map[uint64]*inode
}

// inode is the synced state of a file or directory.
type inode struct {
	isDir    bool
	entries  map[string]*inode
	contents []byte
	modified time.Time

	restoredAt string // the first path at which cutPower has restored the file; further names are hard links
}

func newDisk(root string, volatile []string) (*disk, error) {
	d := &disk{root: root, volatile: volatile, inodes: map[uint64]*inode{}}
	return d, d.walk(func(path string) { d.sync(path) })
}

// walk calls visit for the root and for everything in the volatile directories.
func (d *disk) walk(visit func(path string)) error {
	visit(d.root)
	for _, dir := range d.volatile {
		err := filepath.WalkDir(filepath.Join(d.root, dir), func(path string, _ fs.DirEntry, err error) error {
			visit(path)
			return err
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// lookUp returns the inode at path, or nil if the file has just been removed. It keeps a descriptor of each new inode open,
// so that the file system cannot give its number to another file.
func (d *disk) lookUp(path string) *inode {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	var stat syscall.Stat_t
	if err != nil || syscall.Fstat(fd, &stat) != nil {
		return nil
	}
	if d.inodes[stat.Ino] != nil {
		unix.Close(fd)
	} else {
		d.inodes[stat.Ino] = &inode{isDir: stat.Mode&syscall.S_IFMT == syscall.S_IFDIR}
	}
	node := d.inodes[stat.Ino]
	node.modified = time.Unix(stat.Mtim.Unix())
	return node
}

// sync records the current state of a file or directory as durable.
func (d *disk) sync(path string) {
	node := d.lookUp(path)
	if node == nil {
		return
	}
	if !node.isDir {
		node.contents, _ = os.ReadFile(path)
		return
	}
	entries, _ := os.ReadDir(path)
	node.entries = map[string]*inode{}
	for _, entry := range entries {
		if child := d.lookUp(filepath.Join(path, entry.Name())); child != nil {
			node.entries[entry.Name()] = child
		}
	}
}

// cutPower replaces the volatile directories with what survives the given loss.
func (d *disk) cutPower(loss Loss) error {
	err := d.walk(func(path string) {
		node := d.lookUp(path)
		switch {
		case node == nil:
		case node.isDir && loss != LoseAll:
			d.sync(path)
		case !node.isDir && loss == ZeroData:
			info, _ := os.Stat(path)
			node.contents = append(slices.Clip(node.contents), make([]byte, max(0, int(info.Size())-len(node.contents)))...)
		}
	})
	root := d.lookUp(d.root)
	for _, dir := range d.volatile {
		path := filepath.Join(d.root, dir)
		err = errors.Join(err, os.RemoveAll(path))
		if node := root.entries[dir]; node != nil {
			err = errors.Join(err, node.restore(path))
		}
	}
	return err
}

func (n *inode) restore(path string) error {
	switch {
	case n.isDir:
		err := os.Mkdir(path, 0o700)
		for name, child := range n.entries {
			err = errors.Join(err, child.restore(filepath.Join(path, name)))
		}
		return err
	case n.restoredAt != "":
		return os.Link(n.restoredAt, path)
	}
	n.restoredAt = path
	return errors.Join(os.WriteFile(path, n.contents, 0o600), os.Chtimes(path, n.modified, n.modified))
}
