package usersecret

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// loadIn calls Load from several goroutines at once, checks that all get the same secret from a file below dir, and
// returns that secret.
func loadIn(t *testing.T, dir string) string {
	t.Helper()
	secrets := make([]string, 8)
	var loading sync.WaitGroup
	for i := range secrets {
		loading.Go(func() {
			secret, location, err := Load()
			if err != nil || !strings.HasPrefix(location, dir) {
				t.Errorf("Load returned the location %q and the error %v, want a file below %s", location, err, dir)
			}
			secrets[i] = secret
		})
	}
	loading.Wait()
	for _, secret := range secrets {
		if secret != secrets[0] || len(secret) < minLength {
			t.Fatalf("Load returned the secrets %q, want one long secret", secrets)
		}
	}
	return secrets[0]
}

func TestEachHomeHasOneSecret(t *testing.T) {
	home := testenv.NewHome(t)
	first := loadIn(t, home)
	if again := loadIn(t, home); again != first {
		t.Errorf("the secret changed from %q to %q", first, again)
	}
	if other := loadIn(t, testenv.NewHome(t)); other == first {
		t.Errorf("two home directories have the same secret %q", other)
	}
}

func TestSecretThatOthersCanReadIsRefused(t *testing.T) {
	needs.Unix(t, "permission bits")
	testenv.NewHome(t)
	_, file, err := Load()
	must(t, err)
	info, err := os.Stat(file)
	must(t, err)
	if got := info.Mode().Perm(); got != 0o600 {
		t.Errorf("the new secret has the mode %04o, want 0600", got)
	}
	for _, mode := range []fs.FileMode{0o640, 0o604, 0o620} {
		must(t, os.Chmod(file, mode))
		if secret, _, err := Load(); secret != "" || !errors.Is(err, errUnsafe) {
			t.Errorf("with the mode %04o, Load returned %q and %v, want an error", mode, secret, err)
		}
	}
}

func TestSecretIsInTemporaryDirectoryWithoutUsableHome(t *testing.T) {
	needs.Unix(t, "HOME and permission bits")
	for name, spoil := range map[string]func(t *testing.T, home string){
		"unset":   func(t *testing.T, _ string) { t.Setenv("HOME", "") },
		"missing": func(t *testing.T, home string) { t.Setenv("HOME", filepath.Join(home, "nonexistent")) },
		"a file":  func(t *testing.T, _ string) { t.Setenv("HOME", os.DevNull) },
		"not writable, or another user's under sudo": func(t *testing.T, home string) {
			must(t, os.Chmod(home, 0o555))
			if os.Geteuid() == 0 {
				giveToAnotherUser(t, home)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			home := testenv.NewHome(t)
			spoil(t, home)
			loadIn(t, os.TempDir())
			if entries, err := os.ReadDir(home); err != nil || len(entries) > 0 {
				t.Errorf("%s contains %v (error %v), want nothing", home, entries, err)
			}
		})
	}
}

func giveToAnotherUser(t *testing.T, name string) {
	t.Helper()
	if err := os.Chown(name, 54321, 54321); err != nil {
		t.Skipf("the test needs a file of another user: %v", err)
	}
}

func TestFilesOfAnotherUserAreNotUsed(t *testing.T) {
	needs.Unix(t, "owners of files")
	testenv.NewHome(t)
	known, file, err := Load()
	must(t, err)
	giveToAnotherUser(t, file)
	if secret := loadIn(t, os.TempDir()); secret == known {
		t.Error("Load returned a secret that another user knows")
	}
	giveToAnotherUser(t, filepath.Join(os.TempDir(), fmt.Sprint("shardfeed-user-", os.Geteuid())))
	if secret, _, err := Load(); err == nil || !strings.Contains(err.Error(), "belongs to another user") {
		t.Errorf("Load returned %q and %v, want an error about the directory's owner", secret, err)
	}
}
