// Package usersecret keeps a random secret in a file that only the current user can read. The ranks of a run
// authenticate each other with it if they have no other secret.
package usersecret

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

const (
	fileName  = "secret"
	minLength = 16
)

// errUnsafe marks an existing secret that must not be used. Load reports it instead of trying another directory,
// because the user may have put the file there for other machines to read.
var errUnsafe = errors.New("delete the file, so that a new secret is generated")

// Load returns the user's secret, which it generates on first use, and a description of its location for error
// messages.
//
// The secret is in the user's configuration directory, so machines that share the home directory share the secret. If
// that directory cannot hold a private file, the secret is in the system's temporary directory.
func Load() (secret, location string, err error) {
	dir, configErr := configDir()
	if configErr == nil {
		secret, configErr = loadFrom(dir)
	}
	if configErr == nil || errors.Is(configErr, errUnsafe) {
		return secret, filepath.Join(dir, fileName), configErr
	}
	dir = filepath.Join(os.TempDir(), fmt.Sprint("shardfeed-user-", os.Geteuid()))
	secret, err = loadFrom(dir)
	if err != nil {
		return "", "", fmt.Errorf("cannot use the configuration directory (%w), or the temporary directory: %w", configErr, err)
	}
	return secret, fmt.Sprintf("%s (it cannot use the configuration directory: %v)", filepath.Join(dir, fileName), configErr), nil
}

// configDir returns shardfeed's directory in the user's configuration directory. It may not exist yet.
func configDir() (string, error) {
	config, err := os.UserConfigDir()
	if err != nil {
		return "", err
	}
	existing := config
	info, err := os.Stat(existing)
	for errors.Is(err, fs.ErrNotExist) && existing != filepath.Dir(existing) {
		if home, homeErr := os.UserHomeDir(); homeErr == nil && existing == filepath.Clean(home) {
			break // a service account's home, such as /nonexistent, is not meant to be created
		}
		existing = filepath.Dir(existing)
		info, err = os.Stat(existing)
	}
	if err != nil {
		return "", err
	}
	// Under sudo, root may have another user's home directory, where it would leave directories that lock that user out.
	if os.Geteuid() == 0 && !isOwnedByUser(info) {
		return "", fmt.Errorf("%s belongs to another user", existing)
	}
	return filepath.Join(config, "shardfeed"), nil
}

// loadFrom returns the secret in dir. It creates both if they don't exist.
func loadFrom(dir string) (string, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	info, err := os.Lstat(dir)
	if err != nil {
		return "", err
	}
	if !isOwnedByUser(info) {
		return "", fmt.Errorf("%s belongs to another user", dir)
	}
	name := filepath.Join(dir, fileName)
	secret, err := read(name)
	if !errors.Is(err, fs.ErrNotExist) {
		return secret, err
	}
	if err := checkKeepsFilesPrivate(dir); err != nil {
		return "", err
	}
	// If several ranks get here at once, the first secret stays, and all of them read it.
	if err := atomicdir.WriteFile(name, []byte(rand.Text()+"\n"), atomicdir.FileOptions{Perm: 0o600, KeepOld: true}); err != nil {
		return "", err
	}
	return read(name)
}

// read returns the secret in the named file, unless another user could know it.
func read(name string) (string, error) {
	info, err := os.Stat(name)
	switch {
	case err != nil:
		return "", err
	case !disk.IsFile(info):
		return "", fmt.Errorf("%s is not a regular file", name)
	case !isOwnedByUser(info):
		return "", fmt.Errorf("%s belongs to another user", name)
	case isOpenToOthers(info):
		return "", fmt.Errorf("other users can access the secret in %s, whose mode is %04o instead of 0600; %w", name, info.Mode().Perm(), errUnsafe)
	}
	content, err := disk.ReadFile(name)
	if err != nil {
		return "", err
	}
	secret := strings.TrimSpace(string(content))
	if len(secret) < minLength {
		return "", fmt.Errorf("the secret in %s has %d bytes, but must have at least %d; %w", name, len(secret), minLength, errUnsafe)
	}
	return secret, nil
}

// checkKeepsFilesPrivate returns an error if dir is not writable, or if its file system ignores permissions, as
// mounted buckets and Windows shares often do.
func checkKeepsFilesPrivate(dir string) error {
	probe, err := os.CreateTemp(dir, ".probe-")
	if err != nil {
		return err
	}
	info, err := probe.Stat()
	if err := errors.Join(err, probe.Close(), disk.Remove(probe.Name())); err != nil {
		return err
	}
	if isOpenToOthers(info) {
		return fmt.Errorf("the file system of %s cannot keep a file private", dir)
	}
	return nil
}
