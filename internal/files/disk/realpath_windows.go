package disk

import "golang.org/x/sys/windows"

// RealPath returns the absolute path of a file, without any links. Unlike filepath.EvalSymlinks, it resolves junctions.
func RealPath(name string) (string, error) {
	const anySharing = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	f, err := createFile(name, 0, anySharing, windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS)
	if err != nil {
		return "", err
	}
	defer f.Close()
	resolved := make([]uint16, windows.MAX_LONG_PATH)
	_, err = windows.GetFinalPathNameByHandle(windows.Handle(f.Fd()), &resolved[0], uint32(len(resolved)), 0)
	return windows.UTF16ToString(resolved), err
}
