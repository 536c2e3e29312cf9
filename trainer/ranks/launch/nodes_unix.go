//go:build unix

package launch

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/trainer/ranks/launch/internal/process"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

const (
	defaultMeetTimeout = 5 * time.Minute // default for Config.MeetTimeout
	remoteErrorTimeout = 2 * time.Second // how long to wait for another node to report its error
	maxNodeRanks       = 1 << 16
)

// connectionInfo holds the run ID, token and addresses that node 0 chooses and sends to the other nodes. The field
// names are part of the JSON protocol between nodes.
type connectionInfo struct {
	ID, Token       string
	Ours            string // host:port of shardfeed's rendezvous store on rank 0 (SHARDFEED_ADDR)
	Master, Foreign string // values of MASTER_ADDR and MASTER_PORT, respectively
}

// listen opens the listening socket for rank 0's rendezvous store. The socket stays open until rank 0 inherits it, so
// that no other program can take the port. listen also finds a free MASTER_PORT, but cannot reserve it, because the
// launched program binds that port itself.
func (cfg *Config) listen() (*net.TCPListener, connectionInfo, error) {
	rendezvousHost, _, _ := net.SplitHostPort(cfg.Rendezvous)
	host := cmp.Or(cfg.MasterAddr, rendezvousHost, "127.0.0.1")
	storeListener, err := openPort(host, 0)
	if err != nil {
		return nil, connectionInfo{}, err
	}
	masterListener, err := openPort(host, cfg.MasterPort)
	if err != nil {
		storeListener.Close()
		return nil, connectionInfo{}, err
	}
	port := strconv.Itoa(masterListener.Addr().(*net.TCPAddr).Port)
	return storeListener, connectionInfo{Token: rand.Text(), Ours: storeListener.Addr().String(), Master: host, Foreign: port}, masterListener.Close()
}

func openPort(host string, port int) (*net.TCPListener, error) {
	l, err := net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port)))
	switch {
	case err == nil:
		return l.(*net.TCPListener), nil
	case errors.Is(err, syscall.EADDRINUSE) && port > 0:
		by := process.PortOwner(port)
		if by != "" {
			by = " by " + by
		}
		return nil, fmt.Errorf("launch: port %d on %s is in use%s; choose a different port, or omit it to use a free one",
			port, host, by)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return nil, fmt.Errorf("launch: %s is not an address of this machine, which runs rank 0; specify a local address", host)
	}
	return nil, fmt.Errorf("launch: %w", err)
}

func (cfg *Config) checkNodes() error {
	switch _, port, err := net.SplitHostPort(cfg.Rendezvous); {
	case cfg.Nodes < 0:
		return fmt.Errorf("launch: invalid number of nodes %d: must be at least 1", cfg.Nodes)
	case cfg.Node < 0 || cfg.Node >= max(cfg.Nodes, 1):
		return fmt.Errorf("launch: node rank %d is out of range [0, %d)", cfg.Node, max(cfg.Nodes, 1))
	case cfg.Nodes < 2:
		cfg.Rendezvous = ""
		return nil
	case err != nil || port == "" || port == "0":
		return fmt.Errorf("launch: a run on %d nodes requires a rendezvous address, but got %q; "+
			"specify the host:port of node 0", cfg.Nodes, cfg.Rendezvous)
	case cfg.MaxRestarts > 0:
		return errors.New("launch: automatic restarts are supported only on a single node; " +
			"set MaxRestarts to 0, and configure restarts in your job scheduler (such as Slurm or Kubernetes)")
	}
	return nil
}

// runNode implements Run for one node of a multi-node job.
func runNode(ctx context.Context, r *supervisor) (err error) {
	cfg := r.cfg
	n, err := joinCluster(ctx, cfg.Node, cfg.Nodes, cfg.Rendezvous, cfg.Secret, cfg.Nproc, cmp.Or(cfg.MeetTimeout, defaultMeetTimeout))
	if err != nil {
		return err
	}
	r.cluster = n
	runCtx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	ended, watchDone := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(watchDone)
		select {
		case <-n.store.Failed():
			stop(cmp.Or(n.remoteError(), errors.New("stopping this node because the multi-node run has failed; check the output of each node for the cause")))
		case <-ended:
		}
	}()
	err = r.run(runCtx)
	close(ended)
	<-watchDone
	if err == nil {
		return n.leave(ctx) // ranks on other nodes may still be running
	}
	failed, ok := errors.AsType[*Error](err)
	isRankFailure := ok && failed.Cause == nil
	if isRankFailure && r.blamesRemoteRank(failed.Failures) {
		select { // give that rank's node time to report its error
		case <-n.store.Failed():
		case <-time.After(remoteErrorTimeout):
		}
	}
	n.store.Fail(err)
	if other := n.remoteError(); isRankFailure && other != nil {
		failed.Cause = other
	}
	n.close()
	return err
}

// blamesRemoteRank reports whether the first rank to fail is known and is not in localFailures, which means that
// it ran on another node.
func (r *supervisor) blamesRemoteRank(localFailures []Failure) bool {
	return r.blamedRank >= 0 && !slices.ContainsFunc(localFailures, func(f Failure) bool { return f.Rank == r.blamedRank })
}

// cluster is this launcher's connection to the launchers on the other nodes of a multi-node job.
type cluster struct {
	store          *rendezvous.Store
	node, numNodes int
	worldSize      int // total number of ranks across all nodes
	firstRank      int // global rank of the first process on this node
}

// nodeInfo is the information that each node's launcher publishes to the other nodes.
type nodeInfo struct{ Nproc int }

// joinCluster blocks until the launchers on all nodes have connected to node 0 at addr, and exchanges their rank
// counts. If timeout expires first, the error lists the missing nodes.
func joinCluster(ctx context.Context, node, numNodes int, addr, secret string, nproc int, timeout time.Duration) (*cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	store, err := rendezvous.Join(ctx, rendezvous.World{Rank: node, Size: numNodes, Addr: addr, Token: secret})
	if err != nil {
		return nil, fmt.Errorf("launch: the %d nodes failed to connect to each other at %s "+
			"(rank numbers in the following error are node ranks): %w", numNodes, addr, err)
	}
	n := &cluster{store: store, node: node, numNodes: numNodes}
	if err := n.set(ctx, "node", node, nodeInfo{nproc}); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	for k := range numNodes {
		var info nodeInfo
		if err := n.get(ctx, "node", k, &info); err != nil {
			return nil, errors.Join(n.preferRemoteError(err), store.Close())
		}
		if info.Nproc < 1 || info.Nproc > maxNodeRanks {
			return nil, errors.Join(fmt.Errorf("launch: node %d has %d ranks, but the number of ranks per node "+
				"must be between 1 and %d", k, info.Nproc, maxNodeRanks), store.Close())
		}
		if k == node {
			n.firstRank = n.worldSize
		}
		n.worldSize += info.Nproc
	}
	return n, nil
}

func (n *cluster) set(ctx context.Context, key string, node int, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return n.store.Set(ctx, key+"/"+strconv.Itoa(node), text)
}

func (n *cluster) get(ctx context.Context, key string, node int, v any) error {
	text, err := n.store.Get(ctx, key+"/"+strconv.Itoa(node))
	if err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

// broadcastConnectionInfo sends info from node 0 to the other nodes. It returns node 0's value on every node.
func (n *cluster) broadcastConnectionInfo(ctx context.Context, info connectionInfo) (connectionInfo, error) {
	if n.node == 0 {
		return info, n.set(ctx, "run", 0, info)
	}
	return info, n.preferRemoteError(n.get(ctx, "run", 0, &info))
}

// remoteError returns the job's first failure if it occurred on another node, and nil otherwise.
func (n *cluster) remoteError() error {
	e := new(rendezvous.RankError)
	if !errors.As(n.store.Err(), &e) || e.Rank == n.node {
		return nil
	}
	if e.Words == "" {
		return fmt.Errorf("lost the connection to node %d (%s, pid %d): its launch process or machine has died",
			e.Rank, e.Host, e.PID)
	}
	return fmt.Errorf("node %d (%s) has failed: %s", e.Rank, e.Host, e.Words)
}

// preferRemoteError replaces a non-nil err with another node's failure, if there is one, because that is the root
// cause.
func (n *cluster) preferRemoteError(err error) error {
	if other := n.remoteError(); err != nil && other != nil {
		return fmt.Errorf("launch: %w", other)
	}
	return err
}

// leave reports that this node has finished successfully, and closes the connection. Node 0 first waits for all other
// nodes to finish. If a node's failure interrupts this, leave returns that failure.
func (n *cluster) leave(ctx context.Context) error {
	err := n.set(ctx, "done", n.node, true)
	for k := 0; k < n.numNodes && n.node == 0 && err == nil; k++ { // the other nodes need the store on node 0
		var done bool
		err = n.get(ctx, "done", k, &done)
	}
	return errors.Join(n.preferRemoteError(err), n.close())
}

func (n *cluster) close() error {
	err := n.store.Close()
	if n.store.Err() != nil {
		return nil // the caller reports the store's failure
	}
	return err
}
