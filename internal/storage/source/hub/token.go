package hub

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	storage "github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// disableTokenVariable is the environment variable that stops Hugging Face's tools from sending the user's token when
// they read. That includes a token in HF_TOKEN.
const disableTokenVariable = "HF_HUB_DISABLE_IMPLICIT_TOKEN"

// tokenSource provides the same access token that the official Hugging Face tools use.
type tokenSource struct {
	mu        sync.Mutex
	lastCheck time.Time     // when the stored token was last checked for expiry
	checkDone chan struct{} // closed when that check and any renewal have finished
}

// token returns the user's access token, or "" if there is none or it must not be sent. Public datasets don't need one.
//
// Tokens from a browser login expire. They are renewed by running the hf command, so that only Hugging Face's tools
// ever write to the user's credentials.
func (l *tokenSource) token(ctx context.Context) string {
	if isEnabled(disableTokenVariable) {
		return ""
	}
	if token := strings.TrimSpace(cmp.Or(os.Getenv("HF_TOKEN"), os.Getenv("HUGGING_FACE_HUB_TOKEN"))); token != "" {
		return token
	}
	file := tokenFile()
	select {
	case <-l.startRenewal(ctx, file):
	case <-ctx.Done(): // the request will fail with the context's error
	}
	return remote.ReadText(file)
}

// startRenewal renews the token in file in the background if it is about to expire, checking at most once every 5
// minutes. The returned channel is closed when the file is ready to be read.
func (l *tokenSource) startRenewal(ctx context.Context, file string) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.lastCheck) > 5*time.Minute {
		l.lastCheck = time.Now()
		l.checkDone = make(chan struct{})
		go renewToken(ctx, file, l.checkDone)
	}
	return l.checkDone
}

// renewToken runs the hf command to renew the token in file if it is about to expire. It closes done when it returns.
func renewToken(ctx context.Context, file string, done chan<- struct{}) {
	defer close(done)
	if !expiresSoon(file) {
		return
	}
	// Don't kill hf when the request is canceled, or the new refresh token could be lost.
	detached, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	renew := exec.CommandContext(detached, "hf", "auth", "token")
	renew.Env = append(os.Environ(), "HF_HUB_DISABLE_UPDATE_CHECK=1")
	failed := renew.Run() != nil || expiresSoon(file)
	if failed && ctx.Err() == nil { // don't warn after the table has been closed
		remote.Warnf(ctx, "the Hub token in %s expires soon, and the hf command did not renew it; "+
			"run hf auth login, or set HF_TOKEN", file)
	}
}

func tokenFile() string {
	cache := os.Getenv("XDG_CACHE_HOME")
	if home, err := os.UserHomeDir(); cache == "" && err == nil {
		cache = slashpath.Join(home, ".cache")
	}
	home := cmp.Or(os.Getenv("HF_HOME"), slashpath.Join(cache, "huggingface"))
	return storage.ExpandHome(cmp.Or(os.Getenv("HF_TOKEN_PATH"), slashpath.Join(home, "token")))
}

var expiresAt = lazy.Regexp(`(?m)^expires_at *= *(\d+)`)

// expiresSoon reports whether the token in file expires within 15 minutes. The expiry time comes from stored_tokens,
// an INI file in the same directory with one section per login.
func expiresSoon(file string) bool {
	token := remote.ReadText(file)
	for section := range strings.SplitSeq(remote.ReadText(slashpath.Join(slashpath.Dir(file), "stored_tokens")), "\n[") {
		if m := expiresAt().FindStringSubmatch(section); m != nil && token != "" && strings.Contains(section, token) {
			seconds, _ := strconv.ParseInt(m[1], 10, 64)
			return time.Until(time.Unix(seconds, 0)) < 15*time.Minute
		}
	}
	return false
}
