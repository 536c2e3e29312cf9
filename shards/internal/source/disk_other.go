//go:build !unix

package source

import (
	"context"
	"os"
)

// statRegular always returns an empty tag on this platform, so the caller falls back to os.Stat.
func statRegular(*os.File, string) (size int64, tag string) { return 0, "" }

// readStart fills content with the first bytes of f. It fails if f has changed since it was listed.
func readStart(f File, content []byte) error {
	r, err := diskBackend{}.open(context.Background(), f)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = r.ReadAt(content, 0)
	return err
}
