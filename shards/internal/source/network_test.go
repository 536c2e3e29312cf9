package source

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// testStore is a server with the bucket bkt, by S3 and HTTP. It is in memory, connections
// included, so that tests can use testing/synctest.
type testStore struct {
	*testserver.Server
	*testserver.Bucket
}

func newBucket() *testserver.Bucket { return &testserver.Bucket{Name: "bkt", PageSize: 2} }

// newStore starts a store, to which network connects until the test ends.
func newStore(t *testing.T) testStore {
	b := newBucket()
	s, _ := serve(t, b)
	return testStore{s, b}
}

type dialer = func(ctx context.Context, network, address string) (net.Conn, error)

// serve starts http://store.test in memory, and connects network to it until the test ends.
func serve(t *testing.T, h http.Handler) (*testserver.Server, dialer) {
	ctx, cancel := context.WithCancel(context.Background())
	l := pipes{make(chan net.Conn), ctx, cancel}
	s := testserver.StartOn(t, l, h)
	connect(t, "http://store.test", l.dial)
	return s, l.dial
}

// connect lets network use a server of S3 until the test ends.
func connect(t *testing.T, endpoint string, dial dialer) {
	before := network
	network = newNetwork(dial)
	t.Cleanup(func() { network = before })
	testserver.UseS3(t, endpoint)
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://"+silent) // never the real service, even if the SDK ignores dial
}

const silent = "127.0.0.1:9" // where nobody answers in pipes

// pipes is a network without the system's.
type pipes struct {
	conns chan net.Conn
	open  context.Context
	close context.CancelFunc
}

func (p pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.open.Done():
		return nil, net.ErrClosed
	}
}

func (p pipes) Close() error {
	p.close()
	return nil
}

func (p pipes) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

func (p pipes) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if address == silent {
		<-p.open.Done()
		return nil, net.ErrClosed
	}
	if !strings.HasPrefix(address, "store.test") {
		return nil, &net.DNSError{Err: "no such host", Name: address, IsNotFound: true}
	}
	client, server := net.Pipe()
	select {
	case p.conns <- server:
		return client, nil
	case <-p.open.Done():
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestDataSetsShareTheLimitOfRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, sets = 4, 20
		s := newStore(t)
		s.Put("x", content("x", 100))
		network.requests = make(chan struct{}, limit)
		proceed := make(chan struct{})
		s.SetFault(testserver.Hook(func(http.ResponseWriter, *http.Request) { <-proceed }))
		var all sync.WaitGroup
		for range sets {
			all.Go(func() {
				if _, err := List(With(t.Context(), "", nil), "http://store.test/bkt/x"); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		atOnce := len(s.Requests(""))
		all.Go(func() {
			other, _ := inflight.With(t.Context())
			if _, err := List(With(other, "", nil), "http://store.test/bkt/x"); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		if len(s.Requests("")) != atOnce+1 {
			t.Error("the request of another pipeline waits for the stalled ones")
		}
		close(proceed)
		all.Wait()
		if total := len(s.Requests("")); atOnce != limit+reservedRequests || total != sets+1 {
			t.Errorf("%d requests at once, and %d in all", atOnce, total)
		}
	})
}

func TestDataSetsShareTheirMemory(t *testing.T) {
	var caches [3]rangeCache
	piece, kept := make([]byte, rangeSize), 0
	for i := range caches {
		defer caches[i].clear()
		for off := int64(0); off < maxCachedBytes/2; off += rangeSize {
			caches[i].add(fileKey{}, piece, off, false)
		}
		kept += caches[i].bytes
	}
	if kept > maxCachedBytes || kept < maxCachedBytes/2 {
		t.Errorf("they keep %d bytes", kept)
	}
}
