package rendezvous

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/internal/platform/launchers"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/addrfile"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/wire"
)

// advertisedHost returns the host that rank 0 publishes for the other ranks to connect to, when they discover its
// address through a file or the torchrun agent.
func (w World) advertisedHost() string {
	if w.LocalSize == 0 || w.LocalSize == w.Size {
		return "127.0.0.1"
	}
	if host, _, err := net.SplitHostPort(w.Agent); err == nil {
		return host
	}
	return hostname()
}

// jobFile returns the path of the temporary rendezvous file for the named single-machine job. The name is hashed,
// because some file systems ignore case or reject certain characters.
func jobFile(job string) string {
	hash := sha256.Sum256([]byte(job))
	return filepath.Join(os.TempDir(), fmt.Sprintf("shardfeed-%d-%x", os.Getuid(), hash[:16]))
}

// checkFile returns an error if rank 0 must not overwrite w.File, because it is unreadable, is not a rendezvous file,
// or belongs to a run that is still alive.
func (w World) checkFile(ctx context.Context) error {
	old, err := addrfile.Read(w.File)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, addrfile.ErrInvalid):
		return fmt.Errorf("rendezvous: cannot overwrite the existing file: %w; remove the file or choose a different path", err)
	case err != nil:
		return fmt.Errorf("rendezvous: rank 0: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	// Probe the run that wrote the file. If it is alive, it replies by rejecting us as a duplicate rank 0.
	l, answer, err := wire.Dial(ctx, old.Addr, w.helloMessage(), wire.Secrets{Run: old.Secret, Token: w.Token})
	if err != nil {
		return nil
	}
	l.Close()
	if answer.Kind == "stranger" {
		return nil
	}
	return fmt.Errorf("rendezvous: file %s is in use by another rank 0 process (%v) listening at %s; "+
		"use a separate file for each run and a unique rank for each process", w.File, old, old.Addr)
}

// writeFile writes info, which contains rank 0's address, to the rendezvous file. Two runs that start at the same
// time may both write the file, so a goroutine watches it and fails this run if it is replaced.
func (s *Store) writeFile(ctx context.Context, info addrfile.File) error {
	if err := info.Write(s.world.File); err != nil {
		return fmt.Errorf("rendezvous: rank 0 cannot write the rendezvous file: %w; "+
			"choose a path in a directory that all ranks can access", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if other, replaced := info.Watch(ctx, s.world.File, true); replaced {
			s.server.Fail(fmt.Sprintf("another rank 0 process (%v) replaced the rendezvous file %s; "+
				"use a separate file for each run and a unique rank for each process", other, s.world.File))
		}
	}()
	s.removeFile = func() {
		cancel()
		<-done
		info.Remove(s.world.File) // if this fails, the next run detects that the file is stale
	}
	return nil
}

// dialFile reads rank 0's address from the rendezvous file, makes one attempt to connect, and returns rank 0's
// handshake reply. A transient failure is returned in retryErr, and a permanent one in err.
func (s *Store) dialFile(ctx context.Context) (reply wire.Message, retryErr, err error) {
	info, err := addrfile.Read(s.world.File)
	switch {
	case errors.Is(err, addrfile.ErrInvalid):
		return reply, nil, fmt.Errorf("rendezvous: cannot read the address of rank 0: %w; "+
			"remove the file, or use a different path on all ranks", err)
	case err != nil:
		return reply, err, nil
	}
	// Abandon the attempt early only if the file is replaced. Otherwise, a slow rank 0 could read our hello message
	// from a closed connection and conclude that this rank has died.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		info.Watch(ctx, s.world.File, false)
		cancel()
	}()
	s.world.Addr = info.Addr
	s.secrets = wire.Secrets{Run: info.Secret, Token: s.token.value}
	s.link, reply, retryErr = wire.Dial(ctx, info.Addr, s.world.helloMessage(), s.secrets)
	switch {
	case retryErr == nil && reply.Kind != "stranger":
		return reply, nil, s.checkRejection(reply)
	case retryErr == nil:
		s.link.Close()
		retryErr = errors.New("the rendezvous address is in use by a different run")
	case errors.Is(retryErr, wire.ErrNoResponse):
		return reply, fmt.Errorf("rank 0 (%v) at %s: %w", info, info.Addr, retryErr), nil
	}
	if launchers.IsLoopback(info.Addr) && info.Host != hostname() {
		retryErr = fmt.Errorf("%w; rank 0 advertised a loopback address, which this machine cannot reach; "+
			"for a multi-node run, set LOCAL_RANK and LOCAL_WORLD_SIZE on all ranks", retryErr)
	}
	return reply, fmt.Errorf("the rendezvous file may be stale: it says that rank 0 (%v) is listening at %s, "+
		"but connecting to that address failed: %w", info, info.Addr, retryErr), nil
}
