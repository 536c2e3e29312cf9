package rendezvous

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/usersecret"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/wire"
)

const (
	// rereadTimeout is how long a rejected rank waits for its secret file to change. A network file system may show
	// another machine's write late.
	rereadTimeout = 3 * time.Second
	rereadDelay   = 100 * time.Millisecond
)

// token is the secret with which a rank proves that it belongs to the run.
type token struct {
	value    string
	location string // the file that contains value, or "" if the user has provided it
}

// setDefaultToken sets s.token to the default that [Join] describes, unless the run has a secret or needs none.
func (s *Store) setDefaultToken() error {
	w := s.world
	hasPrivateFile := w.File != "" && w.Agent == "" // which contains a secret of its own
	if w.Token != "" || w.Size == 1 || hasPrivateFile {
		return nil
	}
	if value := os.Getenv("SHARDFEED_TOKEN"); value != "" {
		s.token = token{value: value}
		return nil
	}
	value, location, err := usersecret.Load()
	if err != nil {
		return fmt.Errorf("rendezvous: rank %d has no secret with which to authenticate the other ranks: %w; "+
			"alternatively, set SHARDFEED_TOKEN to the same long, random value on all ranks", w.Rank, err)
	}
	s.token = token{value, location}
	return nil
}

// waitForNewToken rereads the user's secret file until it differs from s.token, and reports whether that happened
// within rereadTimeout. If so, it updates s.token.
func (s *Store) waitForNewToken(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, rereadTimeout)
	defer cancel()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(rereadDelay):
		}
		// If the file has become unreadable, the rejection is still the error to report.
		if value, location, err := usersecret.Load(); err == nil && value != s.token.value {
			s.token = token{value, location}
			return true
		}
	}
}

// isDefaultTokenRejected reports whether reply rejects the secret that this rank has read from the user's file.
func (s *Store) isDefaultTokenRejected(reply wire.Message) bool {
	return s.token.location != "" && reply.Kind == "refused" && reply.Words == wire.ReasonWrongToken
}
