package upload_test

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

var seeds = flag.Int("seeds", 25, "number of runs of TestRandomAttempts, with SHARDFEED_TEST_LONG=1")

// A Writer is killed at each of its requests in turn. Readers must see either all rows or none, and a new Writer must
// succeed unless the table was already finished.
func TestKilledWriterLeavesNoPartialTable(t *testing.T) {
	s := newTestBucket(t)
	for n := 0; ; n++ {
		s.deleteAllObjects()
		s.server.SetFault(killAt(n))
		killed := writeTable(s.url, 100, 101)
		s.server.SetFault(nil)
		_, finished := s.Get("out/index.json")
		for _, path := range []string{s.url, s.url + "/*.arrow"} {
			if finished {
				wantRows(t, path, 100, 101)
			} else if rows, err := readValues(path, storage.Options{}); err == nil {
				t.Fatalf("request %d: %s has the rows %v", n, path, rows)
			}
		}
		err := writeTable(s.url, 200)
		want := 2
		if finished && !errors.Is(err, fs.ErrExist) || !finished && err != nil {
			t.Fatalf("request %d: finished is %t, and the next Writer has the error %v", n, finished, err)
		}
		if !finished {
			wantRows(t, s.url, 200)
			want = 1
		}
		checkLengthsMatchShards(t, s.objects(), "out/")
		if keys := s.Keys(); len(keys) != want+2 {
			t.Fatalf("request %d: the bucket contains %q, want %d objects", n, keys, want+2)
		}
		if killed == nil {
			return
		}
	}
}

// checkLengthsMatchShards checks that the .lengths file in dir has the same shard checksums as index.json.
func checkLengthsMatchShards(t *testing.T, objects map[string]string, dir string) {
	t.Helper()
	var index struct{ Shards []struct{ CRC32C string } }
	check(t, json.Unmarshal([]byte(objects[dir+"index.json"]), &index))
	lengths, err := histogram.Parse([]byte(objects[dir+".lengths"]), len(index.Shards))
	check(t, err)
	for i, shard := range index.Shards {
		if lengths == nil || lengths[i].Sum != shard.CRC32C {
			t.Fatalf("%s.lengths does not match the shards in index.json", dir)
		}
	}
}

// requestScheduler interleaves concurrent clients (actors). It lets one actor at a time make requests, and switches
// actors after a random number of requests.
type requestScheduler struct {
	mu      sync.Mutex
	changed *sync.Cond
	random  *rand.Rand
	running []int // unfinished actors; it is the first one's turn
}

// runInTurn waits for the actor's turn and then calls f. It does nothing if the actor has already finished.
func (b *requestScheduler) runInTurn(actor int, f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for slices.Index(b.running, actor) > 0 {
		b.changed.Wait()
	}
	if !slices.Contains(b.running, actor) { // the actor has finished and canceled this request
		return
	}
	f()
	if b.random.IntN(4) == 0 {
		next := b.random.IntN(len(b.running))
		b.running[0], b.running[next] = b.running[next], b.running[0]
		b.changed.Broadcast()
	}
}

func (b *requestScheduler) removeActor(actor int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.running = slices.DeleteFunc(b.running, func(a int) bool { return a == actor })
	b.changed.Broadcast()
}

// uploadRound holds the schedule and the injected faults for one set of concurrent upload attempts.
type uploadRound struct {
	requestScheduler
	killAt   map[int]int // number of requests that each actor can still make before it is killed
	loseAt   int         // sequence number of the request whose response is dropped
	requests int
	observe  func() // called after each request
}

// serve handles a request when it is the actor's turn. It rejects the request if the actor has been killed, and drops
// the response to request number r.loseAt.
func (r *uploadRound) serve(s *testBucket, actor int, w http.ResponseWriter, request *http.Request) {
	answer, lost := httptest.NewRecorder(), false
	r.runInTurn(actor, func() {
		r.requests++
		r.killAt[actor]--
		if r.killAt[actor] < 0 {
			rejectAsKilled(0, answer, request)
			return
		}
		s.ServeHTTP(answer, request)
		lost = r.requests == r.loseAt
		r.observe()
	})
	if lost {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), answer.Header())
	w.WriteHeader(answer.Code)
	w.Write(answer.Body.Bytes())
}

// TestRandomAttempts runs concurrent upload attempts with identical or different rows, while randomly killing them
// and dropping responses. Each part must end up with the rows of a single attempt, a finished table must never
// change, and unrelated objects must survive.
func TestRandomAttempts(t *testing.T) {
	const actors, perPart = 4, 2
	s := newTestBucket(t)
	local := writeLocalTables(t, 100, 200)
	var current *uploadRound
	var mu sync.Mutex
	var urls []string
	for actor := range actors {
		urls = append(urls, s.proxyURL(t, func(_ int, w http.ResponseWriter, request *http.Request) http.ResponseWriter {
			mu.Lock()
			r := current
			mu.Unlock()
			r.serve(s, actor, w, request)
			return nil
		}))
	}
	for seed := range long.PickNightly(t, *seeds, 1+*seeds/4) {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		s.deleteAllObjects()
		s.PageSize = []int{3, 1000, 1000}[random.IntN(3)]
		others := []string{"out2/index.json", "out.txt", "out/"}
		for _, key := range others {
			s.Put(key, nil)
		}
		cfg := upload.Config{Parts: 1 + random.IntN(2)}
		dirs := []string{"out/"}
		if random.IntN(3) == 0 {
			cfg.Tables, dirs = []string{"a", "b"}, []string{"out/a/", "out/b/"}
		}
		// A resumed attempt appends to the rows that are already uploaded, so all attempts must then use the same
		// base.
		resumes := random.IntN(3) == 0

		final := map[string]string{}
		r := &uploadRound{killAt: map[int]int{}, loseAt: random.IntN(600)}
		r.changed, r.random = sync.NewCond(&r.mu), random
		r.observe = func() {
			objects := s.objects()
			for _, dir := range dirs {
				if _, ok := objects[dir+"index.json"]; ok && final[dir+"index.json"] == "" {
					for _, key := range append(manifestShardKeys(t, objects, dir), dir+"index.json") {
						final[key] = objects[key]
					}
				}
			}
			for key, content := range final {
				if content == "" || objects[key] != content {
					t.Errorf("seed %d: %s of a finished table is missing or has changed", seed, key)
				}
			}
		}
		var writers []partWriter
		for actor := range actors {
			w := partWriter{Config: cfg, base: 100, shards: perPart, local: local}
			w.Part, w.Resume = actor%cfg.Parts, resumes && random.IntN(2) == 0
			w.Temporary = cfg.Parts == 1 && !w.Resume && random.IntN(3) == 0
			if !resumes {
				w.base += 100 * random.Int64N(2)
			}
			writers = append(writers, w)
			r.running = append(r.running, actor)
			r.killAt[actor] = []int{random.IntN(50), 1 << 30}[random.IntN(2)]
		}
		mu.Lock()
		current = r
		mu.Unlock()
		var group sync.WaitGroup
		errs := make([]error, actors)
		for actor, w := range writers {
			group.Go(func() {
				defer r.removeActor(actor)
				_, errs[actor] = w.run(t.Context(), urls[actor])
			})
		}
		group.Wait()
		killed := false
		for actor, err := range errs {
			dead := r.killAt[actor] < 0
			killed = killed || dead
			if err != nil && !dead && !errors.Is(err, upload.ErrOvertaken) && !(writers[actor].Temporary && errors.Is(err, fs.ErrExist)) {
				t.Errorf("seed %d: actor %d: %v", seed, actor, err)
			}
		}
		_, finished := s.Get(dirs[len(dirs)-1] + "index.json")
		if !finished && !killed {
			t.Errorf("seed %d: no attempt has finished: %v", seed, errs)
		}
		if rows, err := readValues(s.url, storage.Options{Split: "*"}); !finished && err == nil {
			t.Errorf("seed %d: an unfinished output has the rows %v", seed, rows)
		}

		for part := range cfg.Parts {
			w := partWriter{Config: cfg, base: 100, shards: perPart, local: local}
			w.Part, w.Resume = part, resumes
			if _, err := w.run(t.Context(), s.url); err != nil {
				t.Fatalf("seed %d: the last run of part %d: %v", seed, part, err)
			}
		}
		r.observe()
		objects := s.objects()
		var notes []int64
		check(t, json.Unmarshal([]byte(objects["out/.notes"]), &notes))
		if len(notes) != cfg.Parts*perPart {
			t.Fatalf("seed %d: got notes %v, want %d of them", seed, notes, cfg.Parts*perPart)
		}
		keep := append(others, "out/.notes")
		for d, dir := range dirs {
			checkLengthsMatchShards(t, objects, dir)
			keep = append(keep, dir+"index.json", dir+".lengths")
			for k, key := range manifestShardKeys(t, objects, dir) {
				i := k*len(dirs) + d
				want := notes[i-i%perPart]/100*100 + int64(i/perPart*10+i%perPart)
				content, err := os.ReadFile(filepath.Join(local[want], "part-00000.arrow"))
				if err != nil || notes[i] != want || objects[key] != string(content) {
					t.Errorf("seed %d: %s isn't shard %d: the notes are %v", seed, key, want, notes)
				}
				keep = append(keep, key)
			}
		}
		for _, key := range keep {
			if _, ok := objects[key]; !ok {
				t.Errorf("seed %d: %s is missing", seed, key)
			}
			delete(objects, key)
		}
		for key := range objects { // an attempt that is killed after the others have finished may leave its shards behind
			if !killed || path.Ext(key) != ".arrow" || strings.Contains(key, "/.") {
				t.Errorf("seed %d: %s was not cleaned up", seed, key)
			}
		}
		if t.Failed() {
			t.Fatalf("seed %d: %s", seed, fmt.Sprint(errs))
		}
	}
	if left, _ := os.ReadDir(s.temp); len(left) > 0 {
		t.Errorf("%v are left on the disk", left)
	}
}
