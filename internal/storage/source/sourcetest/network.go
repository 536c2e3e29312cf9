package sourcetest

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// Store is a test server that serves the bucket "bkt" over S3 and plain HTTP. Its data and connections are in memory,
// so that tests can use testing/synctest.
type Store struct {
	*testserver.Server
	*testserver.Bucket
}

// NewBucket returns an empty bucket named "bkt" that lists two entries per page.
func NewBucket() *testserver.Bucket { return &testserver.Bucket{Name: "bkt", PageSize: 2} }

// NewStore starts a Store, and routes the requests of package source to it until the test ends.
func NewStore(t *testing.T) Store {
	b := NewBucket()
	s, _ := Serve(t, b)
	return Store{s, b}
}

type dialer = func(ctx context.Context, network, address string) (net.Conn, error)

// Serve serves h in memory at http://store.test, and routes the requests of package source to it until the test ends.
func Serve(t *testing.T, h http.Handler) (*testserver.Server, dialer) {
	ctx, cancel := context.WithCancel(context.Background())
	l := pipeListener{make(chan net.Conn), ctx, cancel}
	s := testserver.StartOn(t, l, h)
	Connect(t, "http://store.test", l.dial)
	return s, l.dial
}

// Connect configures package source to use the given S3 endpoint and dialer until the test ends.
func Connect(t *testing.T, endpoint string, dial dialer) {
	network, backends := remote.Network, source.Backends
	remote.Network = remote.NewNetwork(dial)
	source.Backends = source.NewBackends(remote.Network.Client)
	t.Cleanup(func() { remote.Network, source.Backends = network, backends })
	testserver.UseS3(t, endpoint)
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://"+blackholeAddr) // never the real service, even if the SDK ignores dial
}

const blackholeAddr = "127.0.0.1:9" // pipeListener.dial blocks on this address until the listener is closed

// pipeListener is an in-memory net.Listener whose connections are created with net.Pipe.
type pipeListener struct {
	conns  chan net.Conn
	ctx    context.Context
	cancel context.CancelFunc
}

func (p pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (p pipeListener) Close() error {
	p.cancel()
	return nil
}

func (p pipeListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

func (p pipeListener) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if address == blackholeAddr {
		<-p.ctx.Done()
		return nil, net.ErrClosed
	}
	if !strings.HasPrefix(address, "store.test") {
		return nil, &net.DNSError{Err: "no such host", Name: address, IsNotFound: true}
	}
	client, server := net.Pipe()
	select {
	case p.conns <- server:
		return client, nil
	case <-p.ctx.Done():
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
