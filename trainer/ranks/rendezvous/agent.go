package rendezvous

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/addrfile"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/tcpstore"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/wire"
)

// agentKey returns the key under which rank 0's address is stored in the torchrun agent's TCPStore. The key changes
// with each restart, so that ranks never read a stale address.
func (w World) agentKey() string { return "shardfeed/" + w.Job }

// publishToAgent writes info, which contains rank 0's address and secret, to the torchrun agent's TCPStore.
func (s *Store) publishToAgent(ctx context.Context, info addrfile.File) error {
	text, err := json.Marshal(info)
	if err == nil {
		err = tcpstore.Set(ctx, s.world.Agent, s.world.agentKey(), text)
	}
	if err != nil {
		return fmt.Errorf("rendezvous: rank 0 failed to publish its address to the torchrun agent: %w; "+
			"use PyTorch 2.1 or later, or set SHARDFEED_ADDR on all ranks to a free host:port on rank 0's machine", err)
	}
	return nil
}

// dialAgent looks up rank 0's address in the torchrun agent's TCPStore, makes one attempt to connect, and returns
// rank 0's handshake reply. A transient failure is returned in retryErr, and a permanent one in err.
func (s *Store) dialAgent(ctx context.Context) (reply wire.Message, retryErr, err error) {
	text, err := tcpstore.Get(ctx, s.world.Agent, s.world.agentKey())
	if err != nil {
		return reply, err, nil
	}
	info, err := addrfile.Parse(text)
	if err != nil {
		return reply, nil, fmt.Errorf("rendezvous: the torchrun agent at %s returned an invalid address for rank 0: %w",
			s.world.Agent, err)
	}
	s.world.Addr = info.Addr
	s.secrets = wire.Secrets{Run: info.Secret, Token: s.token.value}
	s.link, reply, retryErr = wire.Dial(ctx, info.Addr, s.world.helloMessage(), s.secrets)
	return reply, retryErr, s.checkRejection(reply)
}
