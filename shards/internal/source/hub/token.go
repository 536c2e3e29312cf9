package hub

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	storage "github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// login finds the token that the Hub's own tools use.
type login struct {
	mu      sync.Mutex
	checked time.Time     // when the expiry of the stored token was checked
	renewed chan struct{} // is closed when that check has ended
}

// token returns the token, or "": public data needs none.
//
// The token of a login in a browser expires. The Hub's command hf renews it, so that only the
// Hub's tools write the user's credentials.
func (l *login) token(ctx context.Context) string {
	if token := strings.TrimSpace(cmp.Or(os.Getenv("HF_TOKEN"), os.Getenv("HUGGING_FACE_HUB_TOKEN"))); token != "" {
		return token
	}
	file := tokenFile()
	select {
	case <-l.check(ctx, file):
	case <-ctx.Done(): // the request fails with it
	}
	return remote.TextOf(file)
}

// check starts to renew the token in a file if that is due. The channel is closed when the file is ready.
func (l *login) check(ctx context.Context, file string) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.checked) > 5*time.Minute {
		l.checked = time.Now()
		l.renewed = make(chan struct{})
		go renewToken(ctx, file, l.renewed)
	}
	return l.renewed
}

// renewToken runs hf if the token in a file expires soon, and then closes done.
func renewToken(ctx context.Context, file string, done chan<- struct{}) {
	defer close(done)
	if !expiresSoon(file) {
		return
	}
	// If hf were killed with the request, it could lose the new refresh token.
	detached, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	renew := exec.CommandContext(detached, "hf", "auth", "token")
	renew.Env = append(os.Environ(), "HF_HUB_DISABLE_UPDATE_CHECK=1")
	failed := renew.Run() != nil || expiresSoon(file)
	if failed && ctx.Err() == nil { // a closed table gets no warnings
		remote.Warnf(ctx, "the Hub token in %s expires soon, and the hf command did not renew it; "+
			"run hf auth login, or set HF_TOKEN", file)
	}
}

func tokenFile() string {
	cache := os.Getenv("XDG_CACHE_HOME")
	if home, err := os.UserHomeDir(); cache == "" && err == nil {
		cache = filepath.Join(home, ".cache")
	}
	home := cmp.Or(os.Getenv("HF_HOME"), filepath.Join(cache, "huggingface"))
	return storage.WithHome(cmp.Or(os.Getenv("HF_TOKEN_PATH"), filepath.Join(home, "token")))
}

var expiresAt = lazy.Regexp(`(?m)^expires_at *= *(\d+)`)

// expiresSoon reports whether the token in a file has less than a quarter of an hour left. An
// INI file beside it has a section for each login.
func expiresSoon(file string) bool {
	token := remote.TextOf(file)
	for section := range strings.SplitSeq(remote.TextOf(filepath.Join(filepath.Dir(file), "stored_tokens")), "\n[") {
		if m := expiresAt().FindStringSubmatch(section); m != nil && token != "" && strings.Contains(section, token) {
			seconds, _ := strconv.ParseInt(m[1], 10, 64)
			return time.Until(time.Unix(seconds, 0)) < 15*time.Minute
		}
	}
	return false
}
